package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// smallTree returns a directory that has a tree t of four directories with 25 files each, and its archive t.tar.
func smallTree(t *testing.T) (dir string, files int64) {
	dir = t.TempDir()
	for n := range 100 {
		sub := numbered(dir+"/t", n%4)
		no(t, errors.Join(os.MkdirAll(sub, 0o750), os.WriteFile(numbered(sub, n), bytes.Repeat([]byte{byte(n)}, 300*n+1), 0o640)))
		no(t, errors.Join(os.Chown(numbered(sub, n), n, n+1), os.Chtimes(numbered(sub, n), time.Time{}, time.Unix(int64(n), 0))))
	}
	shell(t, dir, "tar cf t.tar t")
	return dir, 100
}

func TestUntarNeedsTwoRoundTripsForAFile(t *testing.T) {
	p := newPrimary(t)
	m, other := p.mountCounted(t, Options{}), p.mount(false, Options{})
	source, files := smallTree(t)
	const forDirectories = 50
	round := 0
	eventually(t, func() error { // On a busy machine, leases may expire during any one try.
		round++
		n := m.count(func() { shell(t, m.Dir(), fmt.Sprintf("mkdir %d; tar xf %s/t.tar -C %[1]d", round, source)) })
		n -= m.requests[opGetAttr].Load() // Some kernels ask for the directory's mode after each CREATE.
		if n > 2*files+forDirectories {
			return fmt.Errorf("%d files have taken %d round trips", files, n)
		}
		return nil
	})
	for _, dir := range []string{other.Dir(), m.Dir()} { // This compares data, modes, owners and times.
		shell(t, dir, fmt.Sprintf("tar df %s/t.tar -C %d", source, round))
	}
}

// heldConn is the primary's end of a connection, whose incoming bytes can be held back.
type heldConn struct {
	net.Conn
	gate *sync.RWMutex
}

func (h heldConn) Read(p []byte) (int, error) {
	n, err := h.Conn.Read(p)
	h.gate.RLock()
	defer h.gate.RUnlock()
	if _, broken := h.Conn.Read(nil); broken != nil { // What was held back is lost with the connection.
		return 0, broken
	}
	return n, err
}

// behind is a mount with a new file x, whose changes have had early answers and have not reached the primary.
type behind struct {
	*crashing
	fd      int
	ino     uint64
	other   *fs.Client
	deliver func()
}

const (
	behindText  = "early"
	behindMtime = 1e9
)

func changeNewFile(fd int) error {
	_, err := unix.Write(fd, []byte(behindText))
	return errors.Join(err, unix.Futimes(fd, []unix.Timeval{{Sec: 1}, {Sec: behindMtime / 1e9}}), unix.Fchmod(fd, 0o604))
}

func newBehind(t *testing.T, p *primary) *behind {
	b, gate := &behind{crashing: p.mountCrashing(t, false, Options{}), other: p.f.Attach(fs.ClientOptions{})}, new(sync.RWMutex)
	t.Cleanup(b.other.Close)
	b.pause()
	local, remote := connPair(t)
	f, over := p.f, make(chan struct{})
	b.conn, b.over = remote, over
	p.served.Go(func() {
		defer close(over)
		_ = Serve(context.Background(), f, heldConn{remote, gate}, b.o) // The other end sees an error.
	})
	next, err := b.paused.Relay(local, b.o)
	no(t, err)
	b.Mount, b.paused = next, nil
	b.awaitToken()
	eventually(t, func() error { // On a busy machine, the lease may end too soon.
		_ = unix.Unlink(b.Dir() + "/x") // The first try finds no file.
		b.fd, err = unix.Open(b.Dir()+"/x", unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
		no(t, err)
		gate.Lock()
		late := time.AfterFunc(time.Second, gate.Unlock)
		if no(t, changeNewFile(b.fd)); !late.Stop() {
			return errors.Join(errors.New("the changes have waited for the primary"), unix.Close(b.fd))
		}
		return nil
	})
	b.deliver = sync.OnceFunc(gate.Unlock)
	t.Cleanup(b.deliver)
	no(t, b.other.ReadDir(fs.Root, 2, func(e *fs.Entry) bool { b.ino = e.Ino; return e.Name != "x" }))
	return b
}

// lose breaks the connection, with the changes that it has held back.
func (b *behind) lose() {
	_ = b.conn.Close() // The connection may be closed already.
	b.deliver()
	b.awaitLoss()
}

func (b *behind) wantChanges(f *fs.FS, name string) {
	b.t.Helper()
	c := f.Attach(fs.ClientOptions{})
	defer c.Close()
	a, err := c.Lookup(fs.Root, name)
	no(b.t, err)
	got := make([]byte, 10)
	n, err := c.Read(b.t.Context(), a.Ino, got, 0)
	if string(got[:n]) != behindText || a.Mtime != behindMtime || a.Mode&0o777 != 0o604 || err != nil {
		b.t.Errorf("the file has %q (%v), the time %d and the mode %o", got[:n], err, a.Mtime, a.Mode)
	}
}

func TestCallsWaitForEarlyChanges(t *testing.T) {
	b, ctx := newBehind(t, newPrimary(t)), t.Context()
	c, buf := b.other, make([]byte, 10)
	dup, err := unix.FcntlInt(uintptr(b.fd), unix.F_DUPFD_CLOEXEC, 0)
	no(t, err)
	calls := map[string]func() error{
		"close":    func() error { return unix.Close(dup) },
		"fsync":    func() error { return unix.Fsync(b.fd) },
		"snapshot": func() error { return b.p.f.Freeze(ctx, func(context.Context) error { return nil }) },
		"lookup":   func() error { _, err := c.Lookup(fs.Root, "x"); return err },
		"read":     func() error { _, err := c.Peek(ctx, b.ino, buf, 0); return err },
		"seek":     func() error { _, err := c.Seek(b.ino, 0, true); return err },
		"object":   func() error { _, err := c.Object(b.ino); return err },
		"find":     func() error { _, err := c.FindObject(fs.Root, "x"); return err },
		"list":     func() error { return c.ReadDirAttr(fs.Root, 0, func(*fs.Entry, *fs.Attr) bool { return true }) },
		"sync":     func() error { return c.Fsync(ctx, b.ino) },
		"change":   func() error { return c.SetXattr(b.ino, "user.x", nil, 0) },
	}
	var delivered atomic.Bool
	var all sync.WaitGroup
	for name, call := range calls {
		all.Go(func() {
			if err := call(); err != nil || !delivered.Load() {
				t.Errorf("%s: error %v; it has waited: %t", name, err, delivered.Load())
			}
		})
	}
	<-time.After(fs.LeaseSpan + writeLeaseTime) // A change would wait for a read lease in any case.
	delivered.Store(true)
	b.deliver()
	all.Wait()
	b.wantChanges(b.p.f, "x")
	no(t, unix.Close(b.fd))
}

func TestEarlyChangesSurviveFailures(t *testing.T) {
	for name, fail := range map[string]func(*behind){
		"connection": (*behind).lose,
		"crash":      func(b *behind) { b.lose(); b.p.crash() },
		"restart":    func(b *behind) { b.lose(); b.p.restart() },
		"answers":    func(b *behind) { no(b.t, b.conn.(*net.TCPConn).CloseWrite()); b.deliver(); b.awaitLoss() },
		"pause":      func(b *behind) { b.deliver(); b.pause() },
	} {
		t.Run(name, func(t *testing.T) {
			b := newBehind(t, newPrimary(t))
			fail(b)
			no(t, b.reconnect())
			b.wantChanges(b.p.f, "x")
			no(t, errors.Join(unix.Close(b.fd), b.p.f.Check(t.Context())))
		})
	}
}

// A request runs after the early ones before it, and not at all if one of those has failed.
func TestRequestsKeepOrderBehindEarlyOne(t *testing.T) {
	var order earlyOrder
	first, second, later := order.next(true), order.next(true), order.next(false)
	var ran []string
	var all sync.WaitGroup
	all.Go(func() { later.run(func() { ran = append(ran, "later") }) })
	all.Go(func() { second.run(func() { ran = append(ran, "second"); order.failed.Store(true) }) })
	if second.due() || later.due() {
		t.Error("a request is due before an early one")
	}
	first.run(func() { ran = append(ran, "first") })
	if all.Wait(); fmt.Sprint(ran) != "[first second]" {
		t.Errorf("these have run: %v", ran)
	}
}

func TestEarlyWriteHasItsSpace(t *testing.T) {
	b := newBehind(t, newPrimary(t))
	no(t, b.other.SetQuota(fs.Root, fs.Quota{Bytes: 1}))
	b.deliver()
	closed := make(chan error, 1)
	go func() { closed <- unix.Close(b.fd) }()
	select {
	case err := <-closed:
		no(t, err)
	case <-b.Lost(): // The close would wait for a recovery.
		t.Fatal("the primary has refused the write, and ended the connection")
	}
	b.wantChanges(b.p.f, "x")
	err := withFile(b.Dir()+"/y", unix.O_WRONLY|unix.O_CREAT, changeNewFile)
	if !errors.Is(err, unix.EDQUOT) {
		t.Errorf("a write beyond the quota: %v", err)
	}
}

// The next primary has not set the space aside.
func TestRefusedEarlyWriteEndsMount(t *testing.T) {
	b := newBehind(t, newPrimary(t))
	no(t, b.other.SetQuota(fs.Root, fs.Quota{Bytes: 1}))
	b.lose()
	b.p.crash()
	if err := b.reconnect(); !errors.Is(err, ErrNotResumable) {
		t.Fatalf("the mount resumes without its write: %v", err)
	}
	b.paused.Cut()
	b.paused = nil
	if unix.Close(b.fd) == nil {
		t.Error("close reports no error")
	}
}

func TestNoEarlyAnswerWhereOutcomeIsOpen(t *testing.T) {
	p := newPrimary(t)
	m, n := p.mountCounted(t, Options{}), 0
	write := func(off int64) func(int) error {
		return func(fd int) error { _, err := unix.Pwrite(fd, []byte{1}, off); return err }
	}
	early := func(m *countedRelay, flags int, change func(fd int) error) int64 {
		n++
		m.early.Store(0)
		no(t, withFile(numbered(m.Dir(), n), flags|unix.O_WRONLY|unix.O_CREAT, change))
		return m.early.Load()
	}
	for name, count := range map[string]int64{
		"append":    early(m, unix.O_APPEND, write(0)),
		"far write": early(m, 0, write(fs.WriteLeaseBytes)),
		"set-ID":    early(m, 0, func(fd int) error { return errors.Join(unix.Fchmod(fd, 0o4755), write(0)(fd)) }),
		"truncate":  early(m, 0, func(fd int) error { return errors.Join(unix.Ftruncate(fd, 9), write(0)(fd)) }),
		"unlink":    early(m, 0, func(fd int) error { return errors.Join(unix.Unlink(numbered(m.Dir(), n)), write(0)(fd)) }),
		"late":      early(m, 0, func(fd int) error { <-time.After(writeLeaseTime); return write(0)(fd) }),
		"user":      early(p.mountCounted(t, Options{RemoteUser: &RemoteUser{}}), 0, write(0)),
	} {
		if count != 0 {
			t.Errorf("%s: %d early answers", name, count)
		}
	}
}

func TestNewDirShowsAllNames(t *testing.T) {
	p := newPrimary(t)
	m, other := p.mountCounted(t, Options{}), p.mount(true, Options{})
	no(t, putByte(m.Dir()+"/file", 1))
	for name, add := range map[string]func(path string) error{
		"create":  func(path string) error { return putByte(path, 1) },
		"mkdir":   func(path string) error { return os.Mkdir(path, 0o755) },
		"symlink": func(path string) error { return os.Symlink("file", path) },
		"mknod":   func(path string) error { return unix.Mkfifo(path, 0o600) },
		"link":    func(path string) error { return os.Link(m.Dir()+"/file", path) },
		"rename":  func(path string) error { return errors.Join(putByte(m.Dir()+"/y", 1), os.Rename(m.Dir()+"/y", path)) },
		"other":   func(path string) error { return putByte(other.Dir()+path[len(m.Dir()):], 1) },
	} {
		dir := m.Dir() + "/" + name
		no(t, errors.Join(os.Mkdir(dir, 0o755), putByte(dir+"/first", 1), add(dir+"/x"), putByte(dir+"/last", 1)))
		if _, err := os.Lstat(dir + "/x"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The journal has the sync before the primary has answered the changes that it covers.
func TestReplayLeavesSyncedEarlyChanges(t *testing.T) {
	b := newBehind(t, newPrimary(t))
	b.stopCheckpoints()
	b.stopCheckpoints = func() {}
	synced := make(chan error, 1)
	go func() { synced <- unix.Fsync(b.fd) }()
	eventually(t, func() error {
		b.journal.mu.Lock()
		defer b.journal.mu.Unlock()
		for _, r := range b.journal.open {
			if r.op == opFsync {
				return nil
			}
		}
		return errors.New("the journal lacks the sync")
	})
	b.deliver()
	no(t, <-synced)
	b.lose()
	var replayed recorder
	if _, err := b.paused.journal.replay(&replayed, nil); err != nil || len(replayed) > 0 {
		t.Errorf("replayed the requests %v: %v", replayed, err)
	}
	b.p.crash()
	no(t, b.reconnect())
	b.wantChanges(b.p.f, "x")
	no(t, unix.Close(b.fd))
}

// A request that the journal has after an early one must not reach the primary before it.
func TestLaterRequestAwaitsEarlySend(t *testing.T) {
	var sent atomic.Bool
	journaled := make(chan struct{})
	w := newWriteBehind(func([]byte) error {
		time.Sleep(20 * time.Millisecond)
		sent.Store(true)
		return nil
	})
	w.files[2] = &leasedFile{until: time.Now().Add(time.Hour)}
	in := gofuse.SetAttrIn{SetAttrInCommon: gofuse.SetAttrInCommon{InHeader: gofuse.InHeader{Opcode: opSetAttr, Unique: 1, NodeId: 2}}}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		w.forward(unsafe.Slice((*byte)(unsafe.Pointer(&in)), unsafe.Sizeof(in)), func([]byte) { close(journaled) })
	})
	<-journaled
	w.awaitSent()
	if !sent.Load() {
		t.Error("the early request is not sent yet")
	}
}
