package fuse

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// breaking is the primary's end of a connection that breaks in the place of a control message.
type breaking struct {
	net.Conn
	kind string
	hit  *atomic.Bool
}

func (b breaking) Write(p []byte) (int, error) {
	if requestID(p) == controlID && bytes.Contains(p, []byte(`"kind":"`+b.kind+`"`)) {
		b.hit.Store(true)
		return 0, errors.Join(net.ErrClosed, b.Close())
	}
	return b.Conn.Write(p)
}

// retry resumes a mount that may first have its ticket refused.
func (c *crashing) retry() {
	c.t.Helper()
	err := c.reconnect()
	if errors.Is(err, atoll.ErrUnavailable) {
		<-c.over
		err = c.reconnect()
	}
	no(c.t, err)
}

// A paused mount keeps its files and locks if the primary, or the next one, crashes.
func TestCrashDuringPause(t *testing.T) {
	c := newCrashing(t, false)
	s := startScript(t, c.Dir())
	s.says("exec 3>>log 4>gone 5<gone; flock 3; rm gone", "")
	for _, restarts := range []int{0, 1, 2} {
		c.pause()
		for range restarts {
			c.p.restart()
		}
		c.p.crash()
		s.begin("echo x >&3; echo y >&4; cat <&5; flock -n log true; echo $?")
		c.retry()
		s.expect("y 1")
	}
	s.says("cat log", "x x x")
	no(t, c.p.f.Check(t.Context()))
}

// A paused mount whose lock has gone to another client is refused.
func TestCrashDuringPauseLosesLock(t *testing.T) {
	c := newCrashing(t, false)
	startScript(t, c.Dir()).says("exec 3>lock; flock 3", "")
	c.pause()
	no(t, c.resume(false)) // A mount at the primary has the short grace period.
	c.pause()
	c.p.crash()
	other := c.p.f.Attach(fs.ClientOptions{})
	file, err := other.Lookup(fs.Root, "lock")
	no(t, errors.Join(err, other.Lock(t.Context(), file.Ino, fs.Lock{Kind: fs.WriteLock, Flock: true, To: 1}, nil)))
	if first, second := c.resume(true), c.resume(true); first == nil || !errors.Is(second, ErrNotResumable) {
		t.Fatalf("resumed: %v, then %v", first, second)
	}
}

// deaf is the primary's end of a connection that drops requests to pause.
type deaf struct{ net.Conn }

func (d deaf) Read(p []byte) (int, error) {
	for {
		n, err := d.Conn.Read(p)
		if err != nil || !bytes.Contains(p[:n], []byte(`"kind":"`+kindPause+`"`)) {
			return n, err
		}
	}
}

// A mount that is to pause while its primary hangs recovers from its journal.
func TestPauseWithoutAnswer(t *testing.T) {
	tiertest.Extended(t)
	c := newCrashing(t, false)
	c.pause()
	over := c.relayOver(func(conn net.Conn) net.Conn { return deaf{conn} })
	s := startScript(t, c.Dir())
	s.says("exec 3>>log; flock 3; echo x >&3", "")
	c.pause()
	<-over
	no(t, c.reconnect())
	s.says("echo y >&3; cat log; flock -n log true; echo $?", "x y 1")
}

// relayOver resumes a paused mount over a faulty connection, and stops its checkpoints. The channel
// is closed when the primary has lost that connection.
func (c *crashing) relayOver(fault func(net.Conn) net.Conn) <-chan struct{} {
	local, remote := connPair(c.t)
	f, over := c.p.f, make(chan struct{})
	c.p.served.Go(func() {
		defer close(over)
		_ = Serve(context.Background(), f, fault(remote), c.o) // The other end sees an error.
	})
	mount, err := c.paused.Relay(local, c.o)
	no(c.t, err)
	c.Mount, c.paused = mount, nil
	c.stopCheckpoints()
	c.stopCheckpoints = func() {}
	return over
}

// A mount that misses its ticket goes on with its journal, and undoes nothing that came after.
func TestPauseBreaksOff(t *testing.T) {
	for what, next := range map[string]func(p *primary){
		"the same primary": func(*primary) {},
		"a crash":          (*primary).crash,
		"a restart":        (*primary).restart,
		"a restart, a write and a crash": func(p *primary) {
			p.restart()
			other := p.f.Attach(fs.ClientOptions{})
			file, err := other.Lookup(fs.Root, "file")
			no(p.t, errors.Join(err, other.Write(context.Background(), file.Ino, []byte("last"), 0, false), other.Sync(context.Background())))
			p.crash()
		},
	} {
		t.Run(what, func(t *testing.T) {
			c := newCrashing(t, false)
			c.pause()
			hit := new(atomic.Bool)
			over := c.relayOver(func(conn net.Conn) net.Conn { return breaking{conn, kindParked, hit} })
			s := startScript(t, c.Dir())
			s.says("echo mine >file; exec 3>>log; flock 3; echo x >&3; mkdir d", "")
			c.pause()
			if <-over; !hit.Load() || !c.paused.Crashed() {
				t.Fatal("the pause has not broken off")
			}
			next(c.p)
			no(t, c.reconnect())
			want := "mine x y 1"
			if what == "a restart, a write and a crash" {
				want = "last x y 1"
			}
			s.says("echo y >&3; rmdir d; cat file log; flock -n log true; echo $?", want)
			no(t, c.p.f.Check(t.Context()))
		})
	}
}

// A request that fails because the file system has ended waits until it is opened again.
func TestRequestOutlivesFileSystem(t *testing.T) {
	c := newCrashing(t, false)
	s := startScript(t, c.Dir())
	s.says("exec 3>>log; echo x >&3", "")
	c.p.f.Abort()
	s.begin("echo y >&3; sync log; cat log")
	c.awaitLoss()
	c.p.open()
	no(t, c.reconnect())
	s.expect("x y")
}
