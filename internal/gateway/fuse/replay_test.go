package fuse

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	iofs "io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// crashing is a relayed mount whose primary crashes.
type crashing struct {
	*moving
	t      *testing.T
	conn   net.Conn      // conn is the primary's end.
	over   chan struct{} // over is closed when conn is no longer served.
	losing atomic.Bool   // The next answer to a change is lost, with the connection.
}

// lossyConn is the primary's end of a connection that can lose an answer.
type lossyConn struct {
	net.Conn
	c *crashing
	j *journal
}

func (l lossyConn) Write(p []byte) (int, error) {
	l.j.mu.Lock()
	change := l.j.open[requestID(p)].serial != 0
	l.j.mu.Unlock()
	if change && l.c.losing.Swap(false) {
		return 0, errors.Join(net.ErrClosed, l.Close())
	}
	return l.Conn.Write(p)
}

func newCrashing(t *testing.T, lease bool) *crashing {
	return newPrimary(t).mountCrashing(t, lease, Options{})
}

func (p *primary) mountCrashing(t *testing.T, lease bool, o Options) *crashing {
	o.Exclusive = lease
	return p.mount(!lease, o).crashing(t)
}

func (m *moving) crashing(t *testing.T) *crashing {
	c := &crashing{moving: m, t: t}
	if !c.journal.active() {
		tiertest.NotApplicable(t, "needs Linux 6.9")
	}
	c.pause()
	no(t, c.reconnect())
	c.awaitToken()
	return c
}

func (c *crashing) awaitToken() {
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(time.Millisecond) {
		if t := c.journal.ticket(); t != nil && t.Checkpoint.Token != 0 {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatal("the mount has no token")
		}
	}
}

func (c *crashing) reconnect() error {
	local, remote := connPair(c.t)
	f, conn := c.p.f, lossyConn{remote, c, c.paused.journal}
	over := make(chan struct{})
	c.conn, c.over = remote, over
	c.p.served.Go(func() {
		defer close(over)
		_ = Serve(context.Background(), f, conn, c.o) // The other end sees an error.
	})
	next, err := c.paused.Relay(local, c.o)
	if err == nil {
		c.Mount, c.paused = next, nil
	}
	return err
}

// disconnect returns when the mount waits for a recovery.
func (c *crashing) disconnect() {
	_ = c.conn.Close() // The connection may be closed already.
	c.awaitLoss()
}

func (c *crashing) awaitLoss() {
	select {
	case <-c.Lost():
	case <-time.After(2 * time.Minute):
		c.t.Fatal("the mount has not lost its connection")
	}
	<-c.over
	c.pause()
}

// beginRecovery crashes the primary, and returns the responder that waits for the journal at the next one.
func (c *crashing) beginRecovery() *responder {
	c.disconnect()
	c.p.crash()
	o := Options{}
	o.defaults("")
	s, err := newResponder(c.p.f, o, link{}, c.paused.ticket)
	no(c.t, err)
	c.t.Cleanup(s.end)
	_, err = s.negotiate(c.paused.ticket.Init)
	no(c.t, err)
	return s
}

// crash has the primary lose what is not durable.
func (p *primary) crash() {
	p.f.Abort()
	p.open()
}

// read returns a short file of the root as the primary has it.
func (p *primary) read(name string) string {
	c, buf := p.f.Attach(fs.ClientOptions{}), make([]byte, 100)
	defer c.Close()
	a, err := c.Lookup(fs.Root, name)
	no(p.t, err)
	n, err := c.Peek(p.t.Context(), a.Ino, buf[:a.Size], 0)
	no(p.t, err)
	return string(buf[:n])
}

// tree describes all that is below a directory.
func tree(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	no(t, filepath.WalkDir(dir, func(path string, _ iofs.DirEntry, err error) error {
		var st unix.Stat_t
		if err = errors.Join(err, unix.Lstat(path, &st)); err != nil || path == dir {
			return err
		}
		var data []byte
		if st.Mode&unix.S_IFMT == unix.S_IFREG {
			data, err = os.ReadFile(path)
			data = fmt.Append(data, st.Nlink)
		}
		all[path[len(dir):]] = fmt.Sprintf("%o %x", st.Mode, data)
		return err
	}))
	return all
}

// randomChange returns something to do in a directory.
func randomChange(rng *rand.Rand) func(dir string) error {
	name := func() string { return []string{"/a", "/b", "/c", "/d", "/d/a", "/e", "/e/a"}[rng.IntN(7)] }
	a, b, off, mode := name(), name(), rng.Int64N(20000), 0o700|rng.Uint32N(0o100)
	data := bytes.Repeat([]byte{byte(rng.Uint32())}, 1+rng.IntN(9000))
	onFile := func(flags int, do func(fd int) error) func(string) error {
		return func(dir string) error {
			fd, err := unix.Open(dir+a, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC|flags, 0o600)
			if err != nil {
				return err
			}
			return errors.Join(do(fd), unix.Close(fd))
		}
	}
	write := onFile(0, func(fd int) error { _, err := unix.Pwrite(fd, data, off); return err })
	all := []func(string) error{
		write, write, write,
		onFile(unix.O_APPEND, func(fd int) error { _, err := unix.Write(fd, data); return err }),
		onFile(unix.O_EXCL, func(int) error { return nil }),
		onFile(0, func(fd int) error { return unix.Ftruncate(fd, off) }),
		onFile(0, unix.Fsync),
		func(dir string) error { return unix.Mkdir(dir+a, 0o700) },
		func(dir string) error { return unix.Rmdir(dir + a) },
		func(dir string) error { return unix.Unlink(dir + a) },
		func(dir string) error { return unix.Chmod(dir+a, mode) },
		func(dir string) error { return unix.Link(dir+a, dir+b) },
		func(dir string) error { return unix.Rename(dir+a, dir+b) },
		func(dir string) error {
			return unix.Renameat2(unix.AT_FDCWD, dir+a, unix.AT_FDCWD, dir+b, unix.RENAME_EXCHANGE)
		},
	}
	return all[rng.IntN(len(all))]
}

// Random changes come out as on a local file system, whatever crashes between and during them.
func TestReplayAgainstLocal(t *testing.T) {
	tiertest.Standard(t)
	for _, lease := range []bool{true, false} {
		c, local, seed := newCrashing(t, lease), t.TempDir(), tiertest.Seed(t)
		t.Logf("lease %v, seed %d", lease, seed)
		dir, rng := c.Dir(), rand.New(rand.NewPCG(seed, 1))
		for range 6 {
			half, done, changes := make(chan struct{}), make(chan error, 1), rand.New(rand.NewPCG(rng.Uint64(), 2))
			go func() {
				var wrong error
				for i := range 80 {
					if i == 40 {
						close(half)
					}
					change := randomChange(changes)
					if got, want := change(dir), change(local); !errors.Is(got, want) && wrong == nil {
						wrong = fmt.Errorf("change %d returns %v, want %v", i, got, want)
					}
				}
				done <- wrong
			}()
			<-half
			c.disconnect()
			switch rng.IntN(4) {
			case 0: // Only the connection was lost.
			case 1:
				no(t, c.p.f.Sync(t.Context()))
				fallthrough
			default:
				c.p.crash()
			}
			no(t, c.reconnect())
			no(t, <-done)
		}
		want, got := tree(t, local), tree(t, dir)
		no(t, c.Abort()) // An exclusive mount would keep the next one out.
		<-c.over
		if !maps.Equal(got, want) || !maps.Equal(tree(t, c.p.mount(true, Options{}).Dir()), want) {
			t.Error("the mount or the file system differs from the local one")
		}
		no(t, c.p.f.Check(t.Context()))
	}
}

// A change that is durable but was not answered is not made again.
func TestReplayAppliesOnce(t *testing.T) {
	c := newCrashing(t, true)
	a, b := c.Dir()+"/a", c.Dir()+"/b"
	no(t, os.WriteFile(a, []byte("one"), 0o600))
	fd, err := unix.Open(a, unix.O_WRONLY|unix.O_APPEND|unix.O_CLOEXEC, 0)
	no(t, err)
	defer unix.Close(fd)
	for i, change := range []func() error{
		func() error { _, err := unix.Write(fd, []byte("two")); return err },
		func() error { return unix.Setxattr(a, "user.a", []byte("a"), unix.XATTR_CREATE) },
		func() error { return unix.Removexattr(a, "user.a") },
		func() error { return unix.Link(a, b) },
		func() error { return unix.Unlink(b) },
		func() error { return unix.Mkdir(b, 0o700) },
		func() error { return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE) },
	} {
		done := make(chan error, 1)
		c.losing.Store(true)
		go func() { done <- change() }()
		c.awaitLoss()
		no(t, c.p.f.Sync(t.Context()))
		c.p.crash()
		no(t, c.reconnect())
		if err := <-done; err != nil {
			t.Fatalf("change %d: %v", i, err)
		}
	}
	if got := c.p.read("b"); got != "onetwo" {
		t.Errorf("the file has %q", got)
	}
}

// Unlinked files and locks come back, even if the mount resumes at the primary itself.
func TestRecoverFilesAndLocks(t *testing.T) {
	c := newCrashing(t, false)
	s := startScript(t, c.Dir())
	s.says("exec 3>old 4<old; echo durable >&3; rm old; sync .; exec 5>new 6<new 7>lock; echo lost >&5; rm new; flock 7", "")
	c.disconnect()
	c.p.crash()
	no(t, c.resume(false))
	s.says("cat <&4; cat <&6; flock -n lock true; echo $?; flock -u 7; flock -n lock true; echo $?", "durable lost 1 0")
	no(t, c.p.f.Check(t.Context()))
}

// A mount undoes nothing that another client has written since.
func TestRecoveryAfterOthers(t *testing.T) {
	for what, line := range map[string]string{"a write": "echo mine 1<>file", "a lock": "exec 3<file; flock 3", "a reader": "cat file >/dev/null"} {
		t.Run(what, func(t *testing.T) {
			m := newCrashing(t, false)
			s := startScript(t, m.Dir())
			s.says("echo none >file; sync .", "")
			m.stopCheckpoints()
			m.stopCheckpoints = func() {}
			s.says(line, "")
			other := m.p.f.Attach(fs.ClientOptions{})
			file, err := other.Lookup(fs.Root, "file")
			no(t, errors.Join(err, other.Write(t.Context(), file.Ino, []byte("their"), 0, false), other.Fsync(t.Context(), file.Ino)))
			m.disconnect()
			m.p.crash()
			no(t, m.resume(false))
			s.says("cat file", "their")
			startScript(t, m.p.mount(true, Options{}).Dir()).says("cat file", "their")
		})
	}
}

// A replay that breaks off has not undone what was synced.
func TestReplayLeavesSyncedData(t *testing.T) {
	c := newCrashing(t, true)
	c.stopCheckpoints()
	c.stopCheckpoints = func() {}
	startScript(t, c.Dir()).says("echo old >a; echo new >a; sync a; echo later >b", "")
	c.disconnect()
	var replayed recorder
	_, err := c.paused.journal.replay(&replayed, nil)
	if no(t, err); fmt.Sprint(replayed) != fmt.Sprint([]uint32{opCreate, opWrite}) {
		t.Errorf("replayed the requests %v", replayed)
	}
}

// A copy is replayed only from the source that it was made from.
func TestReplayOfCopies(t *testing.T) {
	for line, resumed := range map[string]bool{"true": true, "echo new >a; sync b": true, "echo new 1<>a": false} {
		c := newCrashing(t, true)
		c.stopCheckpoints()
		c.stopCheckpoints = func() {}
		s, from, to := startScript(t, c.Dir()), openFile(t, c.Dir()+"/a"), openFile(t, c.Dir()+"/b")
		s.says("echo old >a", "")
		_, err := unix.CopyFileRange(from, nil, to, nil, 100, 0)
		no(t, errors.Join(err, unix.Close(from), unix.Close(to)))
		s.says(line, "")
		c.journal.mu.Lock()
		_, exact := c.journal.plan()
		if c.journal.mu.Unlock(); exact != resumed {
			t.Fatalf("after %q the journal can be replayed: %v", line, exact)
		}
		if resumed {
			c.disconnect()
			c.p.crash()
			no(t, c.reconnect())
			if got := c.p.read("b"); got != "old\n" {
				t.Errorf("after %q the copy has %q", line, got)
			}
		}
	}
}

// A mount without the lease keeps its copies, whatever becomes of their source.
func TestCopiesOutliveTheirSource(t *testing.T) {
	tiertest.Standard(t)
	for _, line := range []string{"echo new 1<>a; sync a", "rm a", "cp a other"} {
		for who := range 2 {
			both := newPair(t)
			shells := []*script{startScript(t, both[0].Dir()), startScript(t, both[1].Dir())}
			for _, c := range both {
				c.stopCheckpoints()
				c.stopCheckpoints = func() {}
			}
			shells[0].says("echo old >a", "")
			a, b, c := openFile(t, both[0].Dir()+"/a"), openFile(t, both[0].Dir()+"/b"), openFile(t, both[0].Dir()+"/c")
			_, first := unix.CopyFileRange(a, nil, b, nil, 100, 0)
			_, second := unix.CopyFileRange(b, new(int64), c, nil, 100, 0)
			closeAll([]int{a, b, c})
			no(t, errors.Join(first, second))
			shells[who].says(line+"; touch d; sync d", "")
			both.crash()
			shells[1].says("cat b c", "old old")
		}
	}
}

// A mount without the lease is recovered after a write that was refused in part.
func TestReplayOfFailedWrites(t *testing.T) {
	j, nowhere := newJournal(nil), newDevice(endpoint{fd: -1}, 0)
	defer j.close(false)
	no(t, j.checkpoint(func(bool) (*ticket, error) { return &ticket{Checkpoint: &fs.Checkpoint{Session: 1, Token: 1}}, nil }, nil))
	for id, answer := range map[uint64][]byte{2: replyTo(2, unix.ENOSPC, nil), 4: replyTo(4, 0, binary.NativeEndian.AppendUint64(nil, 3))} {
		j.asked(slices.Concat(message(opWrite, id), make([]byte, writeHeaders-requestHeader), []byte("abcdef")))
		j.answer(nowhere, answer, nil)
	}
	list, _ := j.plan()
	if j.replayable() == nil || len(list) != 1 || string(list[0].applied()[writeHeaders:]) != "abc" {
		t.Errorf("the ticket is %v, and %d writes are replayed; want only the three bytes that were taken", j.replayable(), len(list))
	}
}

func openFile(t *testing.T, path string) int {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	no(t, err)
	return fd
}

// A replay that breaks off has not put an old mode over a later one.
func TestReplayLeavesModes(t *testing.T) {
	c := newCrashing(t, true)
	c.stopCheckpoints()
	c.stopCheckpoints = func() {}
	startScript(t, c.Dir()).says("touch a b; chmod 4755 a; chown 1 a; chmod 600 a; sync b", "")
	s := c.beginRecovery()
	list, _ := c.paused.journal.plan()
	for _, e := range list {
		_, err := s.recovery.replay(e.request(), e.answer[:e.answerLen])
		a, lerr := s.raw.c.Lookup(fs.Root, "a")
		if no(t, errors.Join(err, lerr)); a.Mode&0o7777 != 0o600 || a.UID != 1 {
			t.Fatalf("after request %d the file has mode %o and owner %d", opcode(e.request()), a.Mode, a.UID)
		}
	}
	if len(list) < 3 {
		t.Errorf("%d requests were replayed", len(list))
	}
}

// recorder notes the kinds of the changes that are replayed.
type recorder []uint32

func (r *recorder) replay(request, _ []byte) ([]byte, error) {
	if op := opcode(request); kindOf(op, request) != kindLocking {
		*r = append(*r, op)
	}
	return nil, nil
}

func (r *recorder) finish(map[uint64]uint64) ([]uint64, error) { return nil, nil }

// unreachablePrimary breaks off every replay.
type unreachablePrimary struct{ recorder }

func (*unreachablePrimary) finish(map[uint64]uint64) ([]uint64, error) {
	return nil, atoll.ErrUnreachable
}

// Programs do not wait for a day if the replay fails at every primary.
func TestBrokenReplaysAreNoOutage(t *testing.T) {
	j, from := newJournal(nil), &ticket{Checkpoint: &fs.Checkpoint{Session: 1, Token: 1}}
	defer j.close(false)
	no(t, j.checkpoint(func(bool) (*ticket, error) { return from, nil }, nil))
	p := &Paused{ticket: from, journal: j, since: time.Now()}
	for n := 1; n <= maxBrokenReplays; n++ {
		p.WaitFor(0)
		p.OutwaitOutage(p.adopt(nil, &unreachablePrimary{}))
		if waits := time.Now().Before(p.Deadline()); waits != (n < maxBrokenReplays) {
			t.Fatalf("after %d replays the mount goes on waiting: %v", n, waits)
		}
	}
}

// A journal is of no use from a change that it lacks until a checkpoint has covered that.
func TestJournalGaps(t *testing.T) {
	tiertest.Standard(t)
	j, nowhere := newJournal(nil), newDevice(endpoint{fd: -1}, 0)
	defer j.close(false)
	ask := func(bool) (*ticket, error) {
		return &ticket{Lease: true, Checkpoint: &fs.Checkpoint{Session: 1, Token: 1}}, nil
	}
	id := uint64(0)
	exchange := func(op uint32, body int, errno unix.Errno) {
		id += 2
		j.asked(append(message(op, id), make([]byte, body)...))
		j.answer(nowhere, replyTo(id, errno, nil), nil)
	}
	repeat := func(n, body int) {
		for range n {
			exchange(opSetXattr, body, 0)
		}
	}
	for what, leaveGap := range map[string]func(){
		"a timeout":         func() { exchange(opSetAttr, 88, unix.ETIMEDOUT) },
		"an I/O error":      func() { exchange(opUnlink, 8, unix.EIO) },
		"a refused write":   func() { exchange(opWrite, 50, unix.ENOSPC) },
		"too many requests": func() { repeat(fs.MaxJournal, 8) },
		"too many bytes":    func() { repeat(ringBytes>>20, 1<<20) },
	} {
		no(t, j.checkpoint(ask, nil))
		if repeat(3, 1<<20); j.ticket() == nil {
			t.Fatalf("no ticket before %s", what)
		}
		other, err := openJournal(j.fd)
		if no(t, err); other.entries != 3 {
			t.Errorf("before %s another process finds %d entries", what, other.entries)
		}
		if leaveGap(); j.ticket() != nil {
			t.Errorf("a ticket after %s", what)
		}
	}
}
