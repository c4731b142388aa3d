package e2e_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// machine returns a server's commands as they run on a machine of their own: with a program
// and a runtime directory.
func machine(t *testing.T, s *server, program string) *server {
	return &server{t: t, program: program, dir: tempDir(t), data: s.data, env: append(slices.Clone(s.env), "ATOLL_RUNTIME_DIR="+tempDir(t))}
}

// detachAtEnd removes the devices of a volume that a test leaves, even when it fails.
func detachAtEnd(t *testing.T, volume string, machines ...*server) {
	t.Cleanup(func() {
		for _, m := range machines {
			m.try("volume", "detach", volume, "--force")
		}
	})
}

// attachDevice attaches a volume until the test ends.
func attachDevice(s *server, volume string, flags ...string) *mounted {
	s.t.Helper()
	m := &mounted{s: s, volume: volume, dir: filepath.Join(s.dir, "mnt-"+volume)}
	s.t.Cleanup(m.crash)
	if i := slices.Index(flags, "--mount"); i >= 0 {
		flags = slices.Insert(flags, i+1, m.dir)
	}
	m.attach(append(flags, "--driver", "fuse")...)
	return m
}

// detach detaches the volume. A process that is just being started holds what this one has open.
func (m *mounted) detach(flags ...string) (r result) {
	m.s.t.Helper()
	eventually(m.s.t, "the device is not busy", func() bool {
		r = m.s.try(append([]string{"volume", "detach", m.volume}, flags...)...)
		return r.code != 6
	})
	m.at.PID = 0
	return r
}

func (m *mounted) mustDetach() {
	m.s.t.Helper()
	if r := m.detach(); r.code != 0 {
		m.s.t.Fatalf("detach %s: %+v", m.volume, r)
	}
}

// direct reads or writes one block of the device past the page cache.
func (m *mounted) direct(write bool, block []byte, off int64) error {
	f, err := os.OpenFile(m.at.Device, map[bool]int{true: os.O_WRONLY}[write]|syscall.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	aligned := host.Alloc(len(block))
	defer aligned.Release()
	if write {
		copy(aligned.Bytes(), block)
		_, err = f.WriteAt(aligned.Bytes(), off)
		return err
	}
	_, err = f.ReadAt(aligned.Bytes(), off)
	copy(block, aligned.Bytes())
	return err
}

// deviceLoad overwrites random blocks of a device, never flushes, and checks what it reads.
type deviceLoad struct {
	rounds  atomic.Int64
	longest atomic.Int64 // longest is the longest pause.
	stop    func()
}

func startDeviceLoad(m *mounted) *deviceLoad {
	t, l, done := m.s.t, &deviceLoad{}, make(chan struct{})
	ctx, cancel := context.WithCancel(context.Background())
	l.stop = func() {
		cancel()
		<-done
	}
	t.Cleanup(cancel)
	go func() {
		defer close(done)
		var stamps [64]uint64
		got, want := make([]byte, blockSize), make([]byte, blockSize)
		for n := uint64(1); ctx.Err() == nil; n++ {
			begun, b := time.Now(), rand.IntN(len(stamps))
			off := int64(b) * blockSize
			err := m.direct(false, got, off)
			if fillStamp(want, off, stamps[b]); err == nil && stamps[b] != 0 && !bytes.Equal(got, want) {
				err = fmt.Errorf("block %d does not hold write %d", b, stamps[b])
			}
			if stamps[b] = n; err == nil {
				fillStamp(want, off, n)
				err = m.direct(true, want, off)
			}
			if err != nil && ctx.Err() == nil {
				t.Errorf("%s: %v", m.volume, err)
				return
			}
			raise(&l.longest, int64(time.Since(begun)))
			l.rounds.Add(1)
		}
	}()
	return l
}

// through runs a fault, and waits until the load has gone over its blocks again.
func (l *deviceLoad) through(t *testing.T, what string, fault func()) {
	t.Helper()
	l.longest.Store(0)
	fault()
	before := l.rounds.Load()
	eventually(t, "the device works after "+what, func() bool { return t.Failed() || l.rounds.Load() > before+500 })
	if t.Failed() {
		t.Fatalf("after %s", what)
	}
	t.Logf("%s: longest pause %v", what, time.Duration(l.longest.Load()).Round(time.Millisecond))
}

// Devices see pauses and no errors, whatever happens to the servers.
func TestDeviceOutlivesServers(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	need(t, "mkfs.ext4", "e2fsck", "losetup")
	c := &cluster{t: t, nbd: true}
	for range 3 {
		c.join("controller,node,gateway")
	}
	local, second, third := c.all[0], c.all[1], c.all[2]
	c.healthy(local, 3)
	local.create("raw", "64M", "--replicas", "3")
	local.create("fs", "2G", "--replicas", "3")
	here := machine(t, local, atollPath)
	raw, fs := attachDevice(here, "raw"), attachDevice(here, "fs", "--mkfs", "ext4", "--mount")
	l := startDeviceLoad(raw)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	synced := make(chan int, 1)
	go func() {
		n := 0
		for ; ctx.Err() == nil; n++ {
			if err := fs.sync(n, 1); err != nil {
				t.Errorf("file %d: %v", n, err)
				break
			}
			time.Sleep(20 * time.Millisecond) // The volume must not fill.
		}
		synced <- n
	}()
	moveTo := func(s *server) {
		c.healthy(local, 3)
		l.through(t, "a move", func() {
			local.atoll("move", "raw", "--to", s.api())
			local.atoll("move", "fs", "--to", s.api())
		})
	}
	for _, f := range []struct {
		what          string
		primary       *server
		fault, repair func()
	}{
		{"the gateway's restart", local, local.stop, local.start},
		{"the gateway's death", second, local.kill, local.start},
		{"the primary's death", second, second.kill, second.start},
		{"the primary's stall", third, func() { third.signal(syscall.SIGSTOP) }, func() { third.signal(syscall.SIGCONT) }},
		{"the gateway's stall", second, func() { local.signal(syscall.SIGSTOP) }, func() { local.signal(syscall.SIGCONT) }},
		{"15 s without quorum", local, func() {
			second.signal(syscall.SIGSTOP)
			third.signal(syscall.SIGSTOP)
			time.Sleep(15 * time.Second) // This is longer than a primary holds requests.
			second.signal(syscall.SIGCONT)
			third.signal(syscall.SIGCONT)
		}, func() {}},
	} {
		moveTo(f.primary)
		l.through(t, f.what, f.fault)
		l.through(t, "the end of "+f.what, f.repair)
	}
	l.stop()
	cancel()
	n := <-synced
	raw.mustDetach()
	fs.mustDetach()
	fs.attach("--driver", "fuse")
	fsck(t, "ext4", fs.at.Device)
	fs.mustDetach()
	fs.attach("--driver", "fuse", "--mount", fs.dir)
	for i := range n {
		if got, err := os.ReadFile(filepath.Join(fs.dir, fmt.Sprint("file", i))); err != nil || !bytes.Equal(got, content(1, i)) {
			t.Fatalf("file %d of %d is wrong: %v", i, n, err)
		}
	}
	fs.mustDetach()
}

// A device outlives a server of the last release and its upgrade, and that release's command attaches volumes of a current server.
func TestDeviceAcrossReleases(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	released := releasedProgram(t)
	c := &cluster{t: t, program: released}
	primary := c.join("controller,node,gateway")
	primary.create("disk", "64M")
	restart := func(end func(), program string) func() {
		return func() {
			end()
			primary.program = program
			primary.start()
		}
	}
	m := attachDevice(machine(t, primary, atollPath), "disk", "--exclusive")
	l := startDeviceLoad(m)
	l.through(t, "a released server's death", restart(primary.kill, released))
	l.through(t, "a released server's restart", restart(primary.stop, released))

	c.program = atollPath
	primary.create("behind", "64M")
	held := dial(t, primary.uri("behind")) // This keeps the volume open at that server.
	defer held.Close()
	gateway := c.join("gateway")
	if err := os.Remove(filepath.Join(primary.data, "nbd.sock")); err != nil { // Another machine would not see the socket.
		t.Fatal(err)
	}
	behind := attachDevice(machine(t, gateway, atollPath), "behind")
	other := startDeviceLoad(behind)
	other.through(t, "the death of a new gateway before a released primary", func() { gateway.kill(); gateway.start() })

	l.through(t, "the upgrade", restart(primary.stop, atollPath))
	l.through(t, "the upgraded server's death", restart(primary.kill, atollPath))
	other.through(t, "all that", func() {})
	l.stop()
	other.stop()
	m.mustDetach()
	behind.mustDetach()

	m = attachDevice(machine(t, primary, released), "disk")
	l = startDeviceLoad(m)
	l.through(t, "the released command's attach", func() {})
	l.stop()
	m.mustDetach()
}

// Without a server a device fails after --io-timeout, and can be detached by force before.
func TestDeviceGivesUp(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	s := startServer(t, "--nbd", "none")
	s.create("short", "64M")
	s.create("long", "64M")
	here, block := machine(t, s, atollPath), make([]byte, blockSize)
	short, long := attachDevice(here, "short", "--io-timeout", "2s"), attachDevice(here, "long", "--exclusive")
	s.kill()
	waiting := make(chan error, 1)
	go func() { waiting <- long.direct(true, block, 0) }()
	if short.direct(true, block, 0) == nil {
		t.Error("a write succeeds without a server")
	}
	select {
	case err := <-waiting:
		t.Fatalf("a write does not wait: %v", err)
	default:
	}
	if r := long.detach("--force"); !strings.Contains(r.err, "still counts as attached") || <-waiting == nil {
		t.Errorf("detach by force: %+v", r)
	}
	s.start()
	eventually(t, "the device works again", func() bool { return short.direct(true, block, 0) == nil })
	short.mustDetach()
	attachDevice(here, "long", "--exclusive").mustDetach()
}

// Nothing replaces the data under a writable device, and no second machine mounts it, unless
// it is fenced first.
func TestDeviceIsFenced(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "losetup")
	s := startServer(t, "--nbd", "none")
	s.create("disk", "8M")
	s.atoll("volume", "snapshot", "disk@a")
	file, block := filepath.Join(s.dir, "image"), bytes.Repeat([]byte{1}, blockSize)
	if err := os.WriteFile(file, block, 0o600); err != nil {
		t.Fatal(err)
	}
	first, second := machine(t, s, atollPath), machine(t, s, atollPath)
	detachAtEnd(t, "disk", first, second)
	for _, args := range [][]string{
		{"restore", "disk@a"}, {"resize", "disk", "4M", "--shrink"}, {"import", file, "disk", "--overwrite"},
		{"attach", "disk", "--driver", "fuse"},
	} {
		m := attachDevice(first, "disk")
		args = append([]string{"volume"}, args...)
		if r := second.try(args...); r.code != 6 || !strings.Contains(r.err, "is attached on") {
			t.Errorf("%v: %+v", args, r)
		}
		if err := m.direct(true, block, 0); err != nil {
			t.Errorf("after the refusal of %v: %v", args, err)
		}
		second.atoll(append(args, "--force")...)
		if m.direct(true, block, 0) == nil {
			t.Errorf("the device writes after %v --force", args)
		}
		m.detach() // Detaching reports the unflushed write.
	}
	for _, flags := range [][]string{nil, {"--shared"}, {"--mount", first.dir}, {"--mount", first.dir, "--read-only"}} {
		if r := first.try(append([]string{"volume", "attach", "disk"}, flags...)...); r.code != 6 {
			t.Errorf("attach %v beside an exclusive device: %+v", flags, r)
		}
	}
	second.atoll("volume", "detach", "disk")
	shared := attachDevice(first, "disk", "--shared")
	attachDevice(second, "disk", "--shared").mustDetach()
	shared.mustDetach()
}

// The process behind a device has the rights of --user, although its socket would give it root's.
func TestDeviceOfAUser(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "losetup")
	s := startServer(t, "--nbd", "none")
	s.create("disk", "8M")
	s.addUser(plainUser, plainPassword)
	client := machine(t, s, atollPath)
	client.env = append(client.env, "ATOLL_PASSWORD="+plainPassword)
	detachAtEnd(t, "disk", client)
	s.atoll("grant", "disk", plainUser, "read")
	if r := client.try("volume", "attach", "disk", "--driver", "fuse", "--user", plainUser); r.code != 5 {
		t.Fatalf("a reader attaches for writing: %+v", r)
	}
	s.atoll("grant", "disk", plainUser, "write")
	m := attachDevice(client, "disk", "--user", plainUser)
	if err := m.direct(true, bytes.Repeat([]byte{1}, blockSize), 0); err != nil {
		t.Error(err)
	}
	m.mustDetach()
}

// rbd map obeys the mode that it is asked for.
func TestDeviceMappedByRBD(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	s := startServer(t, "--nbd", "none")
	s.create("disk", "8M")
	s.atoll("volume", "snapshot", "disk@a")
	path := filepath.Join(s.dir, "rbd")
	if err := os.Symlink(atollPath, path); err != nil {
		t.Fatal(err)
	}
	first, second := machine(t, s, atollPath), machine(t, s, atollPath)
	detachAtEnd(t, "disk", first, second)
	rbd := func(on *server, line string, status int) string {
		t.Helper()
		r := command(t, append(slices.Clone(on.env), "ATOLL_SERVER="+s.socket()), "", path, strings.Fields(line)...)
		if r.code != status {
			t.Errorf("rbd %s: %+v, want status %d", line, r, status)
		}
		return strings.TrimSpace(r.out)
	}
	const busy = int(syscall.EBUSY)
	rbd(first, "map disk --exclusive -o osd_request_timeout=30", 0)
	rbd(first, "map disk --exclusive", busy)
	rbd(first, "map disk --read-only", busy)
	rbd(second, "map disk --exclusive", busy)
	rbd(second, "snap rollback disk@a", busy)
	readOnly := &mounted{at: attachmentJSON{Device: rbd(second, "map disk -o ro", 0)}}
	if block := make([]byte, blockSize); readOnly.direct(false, block, 0) != nil || readOnly.direct(true, block, 0) == nil {
		t.Error("the device is not read-only")
	}
	rbd(second, "map disk", busy)
	rbd(first, "unmap disk -o force", 0)
	rbd(second, "snap rollback disk@a", 0)
	rbd(second, "unmap disk", 0)
}
