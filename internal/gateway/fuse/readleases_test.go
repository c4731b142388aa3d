package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func always() bool { return true }

// countedRelay is a relay's end of a connection, which counts the requests by opcode.
type countedRelay struct {
	net.Conn
	*moving
	silent   atomic.Bool // The results of calls are lost.
	requests [64]atomic.Int64
	early    atomic.Int64 // Nobody waits for these requests, and the other counts leave them out.
}

func (c *countedRelay) Write(p []byte) (int, error) {
	op := opcode(p)
	if op == opReturn && requestID(p) != 0 {
		op = opFlush
	}
	if int(op) < len(c.requests) && isEarly(p) {
		c.early.Add(1)
	} else if int(op) < len(c.requests) {
		c.requests[op].Add(1)
	} else if c.silent.Load() && bytes.Contains(p, []byte(kindResult)) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (p *primary) mountCounted(t *testing.T, o Options) *countedRelay {
	c := &countedRelay{Conn: p.dial(o), moving: &moving{p: p, o: o}}
	var err error
	c.Mount, err = Relay(c, t.TempDir(), o)
	no(t, err)
	t.Cleanup(func() {
		if c.paused != nil {
			c.paused.Cut()
		}
		no(t, c.Abort())
	})
	if !c.journal.active() {
		tiertest.NotApplicable(t, "needs Linux 6.9")
	}
	return c
}

// count returns how many requests reach the primary during work, without STATFS and those that have no answer.
func (c *countedRelay) count(work func()) (n int64) {
	for op := range c.requests {
		c.requests[op].Store(0)
	}
	work()
	for op := range c.requests {
		if !isForget(uint32(op)) && op != opInterrupt && op != opStatFS {
			n += c.requests[op].Load()
		}
	}
	return n
}

// awaitCount repeats work until it needs so few requests. On a busy machine, leases may expire during any one try.
func (c *countedRelay) awaitCount(t *testing.T, limit int64, work func()) {
	t.Helper()
	eventually(t, func() error {
		if n := c.count(work); n > limit {
			return fmt.Errorf("%d requests have reached the primary, want at most %d", n, limit)
		}
		return nil
	})
}

func TestRereadNeedsNoRequests(t *testing.T) {
	p := newPrimary(t)
	first := p.mount(false, Options{})
	shell(t, first.Dir(), "mkdir -p a/b; echo 1 >a/x; echo 2 >a/b/y")
	for _, o := range []Options{{}, {RemoteUser: &RemoteUser{}}} {
		m := p.mountCounted(t, o)
		m.awaitCount(t, 0, func() { shell(t, m.Dir(), `test "$(grep -rh . a | sort | xargs)" = "1 2"`) })
	}
}

func TestRereadRenewsEachNameWithOneRequest(t *testing.T) {
	tiertest.Standard(t)
	const files, forRoot = 20, 4
	m := newPrimary(t).mountCounted(t, Options{})
	for n := range files {
		no(t, putByte(numbered(m.Dir(), n), n))
	}
	reread := func() { shell(t, m.Dir(), "grep -rc '' .") }
	m.awaitCount(t, 0, reread)
	m.awaitCount(t, files+forRoot, func() {
		<-time.After(fs.LeaseSpan) // The kernel's clock ends the leases.
		reread()
		reread()
	})
	if n := m.requests[opLookup].Load(); n < files {
		t.Errorf("only %d of %d names have expired", n, files)
	}
}

// Besides these requests, the kernel sends an OPEN, a FLUSH and a RELEASE for each file, which the relay answers.
func TestFirstReadNeedsOneRequestForAFile(t *testing.T) {
	p := newPrimary(t)
	source, files := smallTree(t)
	shell(t, p.mount(false, Options{}).Dir(), "tar xf "+source+"/t.tar --no-same-owner") // Only an owner needs no ACL.
	no(t, p.f.Sync(t.Context()))
	p.restart() // The next opening knows of no recent changes, which would prevent leases.
	const forDirectories = 40
	eventually(t, func() error { // On a busy machine, leases may expire during any one try.
		m := p.mountCounted(t, Options{})
		if n := m.count(func() { shell(t, m.Dir(), "grep -rc '' t") }); n > files+forDirectories {
			return fmt.Errorf("%d files have taken %d requests", files, n)
		}
		return nil
	})
}

func TestChangeRevokesLeasesOfListing(t *testing.T) {
	p := newPrimary(t)
	shell(t, p.mount(false, Options{}).Dir(), "mkdir d; echo 1 >d/changed; echo 1 >d/removed")
	p.restart() // The next opening knows of no recent changes, which would prevent leases.
	reader, writer := p.mountCounted(t, Options{}), p.mount(true, Options{})
	shell(t, writer.Dir(), "touch first") // The first change waits for the leases of the last opening.
	shell(t, reader.Dir(), "ls d")
	shell(t, writer.Dir(), "echo 22 >d/changed; rm d/removed")
	shell(t, reader.Dir(), `test ! -e d/removed && test "$(stat -c %s d/changed)" = 3`)
}

// The primary has recorded the lease on the attributes, although the name gets none.
func TestListingOfBusyDirGivesLeasedAttributes(t *testing.T) {
	p := newPrimary(t)
	r, other := p.mount(false, Options{}).raw, p.f.Attach(fs.ClientOptions{})
	defer other.Close()
	a, err := r.c.Make(fs.Root, "x", fs.Make{Mode: 0o600})
	no(t, err)
	n := 0
	eventually(t, func() error { // On a busy machine, a try may take too long for a lease.
		n++
		_, err := other.Make(fs.Root, fmt.Sprint(n), fs.Make{})
		no(t, err)
		var out gofuse.EntryOut
		r.c.Hold(a.Ino)
		if r.leaseListed(fs.Root, "x", &a, time.Now(), &out); out.AttrTimeout() == 0 || out.EntryTimeout() != 0 {
			return fmt.Errorf("the attributes have the timeout %v, and the name %v", out.AttrTimeout(), out.EntryTimeout())
		}
		return nil
	})
}

func TestCreateNeedsFewRequests(t *testing.T) {
	m, n := newPrimary(t).mountCounted(t, Options{}), 0
	dir := m.Dir() + "/a/b/c/d"
	no(t, os.MkdirAll(dir, 0o755))
	m.awaitCount(t, 5, func() { // They are LOOKUP, CREATE, WRITE, SETATTR and perhaps GETATTR of the directory.
		n++
		no(t, withFile(numbered(dir, n), unix.O_WRONLY|unix.O_CREAT, func(fd int) error {
			_, err := unix.Write(fd, []byte{1})
			return errors.Join(err, unix.Fchown(fd, 1, 1))
		}))
	})
}

func TestChangeRevokesReadLeases(t *testing.T) {
	p := newPrimary(t)
	reader, writer := p.mountCounted(t, Options{}), p.mount(true, Options{})
	renamed := counter{"renamed", func(d string, n int) error { // The reader's own rename takes the lease along.
		own := reader.Dir() + "/renamed"
		if n == 0 {
			return nil
		}
		return errors.Join(unix.Rename(own+"/x", own+"/y"), putByte(d+"/new", n), unix.Rename(d+"/new", d+"/y"), os.Symlink("y", d+"/x"))
	}, firstByte}
	for _, c := range append([]counter{renamed}, counters...) {
		dir := reader.Dir() + "/" + c.name
		no(t, errors.Join(os.Mkdir(dir, 0o755), putByte(dir+"/x", 0), c.set(dir, 0)))
		reader.awaitCount(t, 2, func() { // Absent names are never cached.
			_, err := c.get(dir, 0)
			no(t, err)
		})
		no(t, c.set(writer.Dir()+"/"+c.name, 1))
		if got, err := c.get(dir, 1); got != 1 || err != nil {
			t.Errorf("%s: read %d (%v) after the other mount has written 1", c.name, got, err)
		}
	}
}

func TestChangeOutwaitsReadLease(t *testing.T) {
	tiertest.Extended(t)
	for name, fault := range map[string]func(*countedRelay){
		"silent":    func(m *countedRelay) { m.silent.Store(true) },
		"paused":    func(m *countedRelay) { m.pause() },
		"restarted": func(m *countedRelay) { m.p.restart(); m.pause() },
		"cut":       func(m *countedRelay) { no(m.p.t, m.Cut()) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrimary(t)
			m, begun := p.mountCounted(t, Options{}), time.Now()
			no(t, putByte(m.Dir()+"/x", 0))
			stat := func() error { return unix.Stat(m.Dir()+"/x", new(unix.Stat_t)) }
			m.awaitCount(t, 0, func() { no(t, stat()) })
			fault(m)
			c := p.f.Attach(fs.ClientOptions{})
			defer c.Close()
			no(t, c.Unlink(fs.Root, "x"))
			if took := time.Since(begun); took < atoll.MountCacheTime {
				t.Errorf("the change has returned %v after the grant, before the lease has expired", took)
			}
			if name == "silent" && stat() != unix.ENOENT {
				t.Error("a slow mount does not show the change")
			}
		})
	}
}

// Each kernel holds the directory's lock while it waits for the other to drop a name.
func TestCrossedRevocations(t *testing.T) {
	tiertest.Extended(t)
	p := newPrimary(t)
	dirs := []string{p.mount(false, Options{}).Dir()}
	shell(t, dirs[0], "touch 0 1 2 3")
	for _, remote := range []bool{true, true, false} {
		dirs = append(dirs, p.mount(remote, Options{}).Dir())
	}
	wantAll := func(want error) {
		onEach(t, dirs, len(dirs), func(dir string, _, n int) error {
			if err := unix.Access(numbered(dir, n), unix.F_OK); err != want {
				return fmt.Errorf("%s: %v, want %v", numbered(dir, n), err, want)
			}
			return nil
		})
	}
	wantAll(nil)
	onEach(t, dirs, 1, func(dir string, mount, _ int) error { return unix.Unlink(numbered(dir, mount)) })
	wantAll(unix.ENOENT)
}
