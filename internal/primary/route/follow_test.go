package route_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// followingPair starts two servers, of which the first hands media to their clients after a single sample.
func followingPair(t *testing.T) (first, second *server.Server) {
	first = servertest.New(t, "--disk", testDir(t), "--redis", "127.0.0.1:0", "--follow-after", "250ms")
	return first, servertest.Join(t, first, "--redis", "127.0.0.1:0")
}

// keepBusy calls step with 1, 2 and so on until stop is called, and once more.
func keepBusy(t *testing.T, step func(n int)) (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for n, last := 1, false; !last && !t.Failed(); n++ {
			last = stopped.Load()
			step(n)
		}
	})
	stop = func() {
		stopped.Store(true)
		wg.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// useVolume returns a step that writes to a volume through a server, and reads that back. The read is large, so
// that a few steps a second make a busy client.
func useVolume(t *testing.T, s *server.Server, name string) func(int) {
	c := dialNBD(t, s, name)
	got := bytes.Repeat([]byte{1}, 1<<20)
	clienttest.NoError(t, c.WriteAt(t.Context(), got, 0, false))
	return func(n int) {
		data := fmt.Append(nil, n)
		err := c.WriteAt(t.Context(), data, 0, false)
		if err == nil {
			err = c.ReadAt(t.Context(), got, 0)
		}
		if err != nil || !bytes.HasPrefix(got, data) {
			t.Errorf("%s holds %q, want %q: %v", name, got[:len(data)], data, err)
		}
	}
}

// useDatabase returns a step that reads a key of db0 many times through a server.
func useDatabase(t *testing.T, s *server.Server) func(int) {
	redis := dialRedis(t, s)
	return func(int) {
		const pipeline = 50
		redis.Want("value", strings.Repeat("GET key\r\n", pipeline))
		for range pipeline - 1 {
			redis.Want("value", "") // An empty line is no command.
		}
	}
}

func handOver(t *testing.T, name string, from, to *server.Server) error {
	h, ok := clienttest.Handle(from, name)
	if !ok {
		return atoll.ErrNotExist
	}
	return h.HandOverTransparently(t.Context(), to.Env().Session().ID())
}

func TestPrimaryFollowsClients(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testPrimaryFollowsClients)
}

func testPrimaryFollowsClients(t *testing.T) {
	first, second := followingPair(t)
	create(t, first, "disk1", "writeback")
	idle := dialNBD(t, first, "disk1")
	dialRedis(t, first).Want("+OK", "SET key value")
	defer keepBusy(t, useVolume(t, second, "disk1"))()
	defer keepBusy(t, useDatabase(t, second))()
	eventually(t, "the volume follows", func() bool { return isOpen(second, "disk1") })
	eventually(t, "the database follows", func() bool { return isOpen(second, "db0") })
	clienttest.NoError(t, idle.Flush(t.Context()))
}

func TestMovedAndPinnedMediaStay(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testMovedAndPinnedMediaStay)
}

func testMovedAndPinnedMediaStay(t *testing.T) {
	first, second := followingPair(t)
	for _, name := range []string{"moved", "pinned", "control1", "control2"} {
		create(t, first, name, "writeback")
	}
	dialNBD(t, first, "control1")
	dialNBD(t, first, "control2")
	_, release := clienttest.Hold(t, first, "pinned")
	defer keepBusy(t, useVolume(t, second, "pinned"))()
	step := useVolume(t, second, "moved")
	moveTo(t, second, "moved", first)
	defer keepBusy(t, step)()
	for _, name := range []string{"control1", "control2"} { // The others have had twice the time that these need.
		stop := keepBusy(t, useVolume(t, second, name))
		eventually(t, "another volume follows", func() bool { return isOpen(second, name) })
		stop()
	}
	if moved, pinned := isOpen(first, "moved"), isOpen(first, "pinned"); !moved || !pinned {
		t.Errorf("the moved volume has stayed: %v; the pinned one: %v", moved, pinned)
	}
	release()
	eventually(t, "the volume follows without its pin", func() bool { return isOpen(second, "pinned") })
}

// Each of two applications has a server and a database, until a transaction needs both databases.
func TestDatabasesFollowSeparately(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testDatabasesFollowSeparately)
}

func testDatabasesFollowSeparately(t *testing.T) {
	first, second := followingPair(t)
	c := dialRedis(t, first)
	c.Want("+OK", "SET key value")
	c.Want("+OK", "SELECT 1")
	c.Want("+OK", "SET key other")
	defer keepBusy(t, useDatabase(t, second))()
	eventually(t, "db0 follows", func() bool { return isOpen(second, "db0") })
	if !isOpen(first, "db1") {
		t.Error("db1 has left its client")
	}
	c.Want("+OK", "MULTI")
	for _, command := range []string{"GET key", "SELECT 0", "GET key"} {
		c.Want("+QUEUED", command)
	}
	c.Want("*3", "EXEC")
	for _, reply := range []string{"other", "+OK", "value"} {
		c.Want(reply, "") // An empty line is no command.
	}
}

func TestFollowingAbortsNoTransaction(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testFollowingAbortsNoTransaction)
}

func testFollowingAbortsNoTransaction(t *testing.T) {
	from, to := servertest.Pair(t)
	dialRedis(t, from).Want("+OK", "SET key value")
	for i, s := range []*server.Server{from, to} {
		c := dialRedis(t, s)
		defer keepBusy(t, func(n int) {
			c.Want("+OK", "WATCH key")
			c.Want("+OK", "MULTI")
			c.Want("+QUEUED", fmt.Sprint("INCR n", i))
			if c.Want("*1", "EXEC"); !t.Failed() {
				c.Want(fmt.Sprint(":", n), "") // An empty line is no command.
			}
		})()
	}
	for range 4 {
		eventually(t, "the database leaves", func() bool { return t.Failed() || handOver(t, "db0", from, to) == nil })
		from, to = to, from
	}
}

func TestRedisStateKeepsDatabase(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRedisStateKeepsDatabase)
}

func testRedisStateKeepsDatabase(t *testing.T) {
	first, second := servertest.Pair(t)
	dialRedis(t, first).Want("+OK", "SET key value")
	c := dialRedis(t, second)
	c.Want("+OK", "WATCH key")
	want(t, handOver(t, "db0", first, second), atoll.ErrBusy)
	c.Want("+OK", "MULTI")
	c.Want("+QUEUED", "SELECT 1")
	c.Want("+QUEUED", "SET key value")
	c.Want("*2", "EXEC")
	for _, name := range []string{"db0", "db1"} { // The same transaction would fail if they had different primaries.
		want(t, handOver(t, name, first, second), atoll.ErrBusy)
	}
}

func TestFileSystemFollowsMount(t *testing.T) {
	tiertest.Extended(t)
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	idle, busy := clienttest.MountPoint(t), clienttest.MountPoint(t)
	first, second := followingPair(t)
	succeeds(t)(first.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "files", Kind: "fs"}))
	_, release := clienttest.Hold(t, first, "files")
	clienttest.Mount(t, first, "files", "", idle)
	dir, renamed := filepath.Join(idle, "dir"), filepath.Join(idle, "renamed")
	clienttest.NoError(t, os.Mkdir(dir, 0o700))
	clienttest.Mount(t, second, "files", "dir", busy)
	f, err := os.Create(filepath.Join(busy, "locked"))
	clienttest.NoError(t, err)
	defer f.Close()
	clienttest.NoError(t, syscall.Flock(int(f.Fd()), syscall.LOCK_EX))

	release()
	clienttest.NoError(t, os.Rename(dir, renamed))
	want(t, handOver(t, "files", first, second), atoll.ErrBusy) // The second mount could not resume.
	clienttest.NoError(t, os.Rename(renamed, dir))

	var last []byte
	stop := keepBusy(t, func(n int) {
		last = fmt.Append(nil, n)
		if _, err := f.WriteAt(last, 0); err != nil {
			t.Error(err)
		}
		for i := range 10 { // No cache can answer these lookups.
			_, _ = os.Stat(filepath.Join(busy, fmt.Sprint(n, ".", i)))
		}
	})
	eventually(t, "the file system follows", func() bool { return isOpen(second, "files") })
	stop()
	clienttest.NoError(t, f.Sync())
	other, err := os.Open(filepath.Join(dir, "locked"))
	clienttest.NoError(t, err)
	defer other.Close()
	want(t, syscall.Flock(int(other.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
	if got, err := os.ReadFile(other.Name()); err != nil || !bytes.Equal(got, last) {
		t.Errorf("the other mount reads %q, want %q: %v", got, last, err)
	}
}

// Neither following nor balancing, which moves without force, leaves a mount with the cache lease.
func TestExclusiveMountKeepsFileSystem(t *testing.T) {
	tiertest.Extended(t)
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	dir := clienttest.MountPoint(t)
	first, second := followingPair(t)
	succeeds(t)(first.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "files", Kind: "fs"}))
	succeeds(t)(first.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: "files", Dir: dir, Flags: fuse.OptionExclusive}))
	want(t, handOver(t, "files", first, second), atoll.ErrBusy)
	_, err := first.Control().Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: "files", To: second.APIAddr()})
	want(t, err, atoll.ErrBusy)
}

// The mount is made as "atoll mount --client" makes it.
func TestClientMountLetsFileSystemFollow(t *testing.T) {
	tiertest.Extended(t)
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	dir, o := clienttest.MountPoint(t), fuse.Options{Name: "files"}
	first, second := servertest.Pair(t)
	succeeds(t)(first.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: o.Name, Kind: "fs"}))
	_, release := clienttest.Hold(t, first, o.Name)
	conn, err := clienttest.API(t, first).Switch(t.Context(), files.Address(o.Name, ""), files.MountProtocol)
	release()
	clienttest.NoError(t, err)
	mount, err := fuse.Relay(conn, dir, o)
	clienttest.NoError(t, err)
	clienttest.NoError(t, os.Mkdir(filepath.Join(dir, "kept"), 0o700))

	eventually(t, "the file system leaves", func() bool { return handOver(t, o.Name, first, second) == nil })
	paused, err := mount.Pause()
	clienttest.NoError(t, err)
	eventually(t, "the mount resumes", func() bool {
		if conn, err = clienttest.API(t, second).Switch(t.Context(), files.Address(o.Name, ""), files.MountProtocol); err == nil {
			mount, err = paused.Relay(conn, o)
		}
		return err == nil
	})
	clienttest.NoError(t, os.Remove(filepath.Join(dir, "kept")))
	clienttest.NoError(t, mount.Abort())
}
