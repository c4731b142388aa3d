package fuse

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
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
