package fuse

import (
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/tiertest"
)

// wantRefusal tries a mount at the primary and one elsewhere. Neither may leave anything on its directory.
func (p *primary) wantRefusal(o Options, want error) {
	p.t.Helper()
	dir := p.t.TempDir()
	_, local := New(p.f, dir, o)
	_, remote := Relay(p.dial(o), dir, o)
	if !errors.Is(local, want) || !errors.Is(remote, want) || find(dir) != nil {
		p.t.Fatalf("the mounts return %v and %v, and leave %v; want %v", local, remote, find(dir), want)
	}
}

// An exclusive mount keeps other mounts and writers out, through a move and a crash, until it is unmounted.
func TestExclusiveMount(t *testing.T) {
	tiertest.Standard(t)
	for _, remote := range []bool{false, true} {
		p := newPrimary(t)
		c := &crashing{moving: p.mount(remote, Options{Exclusive: true}), t: t}
		if !c.journal.active() {
			tiertest.NotApplicable(t, "needs Linux 6.9")
		}
		keepsOut := func() {
			t.Helper()
			other := p.f.Attach(fs.ClientOptions{})
			defer other.Close()
			_, readErr := other.Lookup(fs.Root, "file")
			if _, err := other.Make(fs.Root, "other", fs.Make{}); err != fs.ErrExclusive || readErr != nil {
				t.Fatalf("another client's change returns %v, and its read %v", err, readErr)
			}
		}
		s := startScript(t, c.Dir())
		s.says("exec 3>file; flock 3; echo 1 >&3", "")
		keepsOut()
		p.wantRefusal(Options{Exclusive: true}, fs.ErrMounted)
		p.restart()
		c.pause()
		keepsOut()
		p.wantRefusal(Options{}, fs.ErrExclusive)
		no(t, c.reconnect())
		c.awaitToken()
		s.says("echo 2 >&3", "")
		c.disconnect()
		p.crash()
		keepsOut()
		no(t, c.resume(false))
		s.says("cat file; flock -n file true; echo $?; exec 3>&-; cd /", "1 2 1")
		no(t, c.Unmount(false))
		p.mount(remote, Options{})
		p.wantRefusal(Options{Exclusive: true}, fs.ErrMounted)
	}
}

// slowReader is a connection whose reader is scheduled late, and which the server closes after the first message.
type slowReader struct {
	net.Conn
	written atomic.Bool
}

func (c *slowReader) Read(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return c.Conn.Read(p)
}

func (c *slowReader) Write(p []byte) (int, error) {
	if c.written.Swap(true) {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(p)
}

// A mount that the primary has not admitted fails with the cause, and leaves nothing on its directory.
func TestMountNeedsAdmission(t *testing.T) {
	p := newPrimary(t)
	p.mount(false, Options{Exclusive: true})
	dropped, server := connPair(t)
	no(t, server.Close())
	for want, conn := range map[error]net.Conn{fs.ErrExclusive: &slowReader{Conn: p.dial(Options{})}, atoll.ErrUnreachable: dropped} {
		dir := t.TempDir()
		m, err := Relay(conn, dir, Options{})
		if !errors.Is(err, want) || errors.Is(err, net.ErrClosed) || find(dir) != nil {
			t.Errorf("the mount returns %v and leaves %v; want %v", err, find(dir), want)
		}
		if err == nil {
			no(t, m.Abort())
		}
	}
}
