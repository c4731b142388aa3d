package fuse

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A mount keeps its open files, locks and unsynced writes when its own server loses the file system, or must reopen it.
func TestMountSurvivesTakeover(t *testing.T) {
	tiertest.Standard(t)
	for name, c := range map[string]struct{ busy, exclusive, replaced bool }{
		"idle": {replaced: true}, "busy": {busy: true, replaced: true}, "failed": {busy: true},
		"exclusive and idle": {exclusive: true, replaced: true}, "exclusive and busy": {true, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrimary(t)
			m := p.mount(false, Options{Exclusive: c.exclusive})
			if !m.journal.active() {
				tiertest.NotApplicable(t, "needs Linux 6.9")
			}
			(&crashing{moving: m, t: t}).awaitToken()
			s := startScript(t, m.Dir())
			s.says("exec 3>file; flock 3; echo before >&3", "")
			p.v.LeaseInDoubt.Store(c.replaced)
			p.f.Abort()
			if !c.busy {
				m.pause()
			}
			s.begin("echo after >&3; cat file; flock -n file true; echo $?")
			if c.busy {
				select {
				case <-m.Lost():
				case <-time.After(time.Minute):
					t.Error("the mount has not paused")
				}
				m.pause()
			}
			p.v.LeaseInDoubt.Store(false)
			p.open()
			no(t, m.resume(true))
			s.expect("before after 1")
		})
	}
}
