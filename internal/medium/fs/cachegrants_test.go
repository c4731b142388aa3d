package fs

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// After a crash, changes wait even for the cache of a mount that cannot be recovered.
func TestGrantOutlivesCrash(t *testing.T) {
	tiertest.Standard(t)
	r := newReopened(t)
	c := r.Attach(journalOptions())
	c.Lease(func() {})
	checkpoint(t, c)
	no(t, c.revoke())
	expiry := time.Now().Add(c.GrantCache())
	r.crash(Options{Medium: 7, Epoch: 2})
	_, err := r.Attach(ClientOptions{}).Make(Root, "a", Make{})
	no(t, err)
	if left := time.Until(expiry); left > 0 {
		t.Errorf("a change has returned %v before the cache expires", left)
	}
}

// A lost mount's locks last from its last sign of life.
func TestSilenceCountsAgainstLocks(t *testing.T) {
	r := newReopened(t)
	lose := func(name string, silence time.Duration) *Client {
		c := r.Attach(journalOptions())
		a, err := c.Make(Root, name, Make{})
		no(t, err)
		no(t, c.Lock(t.Context(), a.Ino, wholeFile, nil))
		checkpoint(t, c)
		c.NoteSilence(silence)
		return c
	}
	silent, recent := lose("a", atoll.MountLockGrace), lose("b", 0)
	lost := time.Now().Add(atoll.MountLockGrace) // The file system has been open for long enough then.
	for _, c := range []*Client{silent, recent} {
		c.Abandon()
		c.session.lostAt.Store(lost.UnixNano())
		if err := r.Attach(ClientOptions{}).Lock(t.Context(), c.Locked()[0], wholeFile, nil); err != ErrLocked {
			t.Fatalf("the lock of a lost mount: %v", err)
		}
	}
	r.expireSessions(lost.Add(2 * atoll.MountGrace))
	if len(silent.Locked()) != 0 || len(recent.Locked()) != 1 {
		t.Errorf("the silent mount has locks in %v, the other in %v", silent.Locked(), recent.Locked())
	}
}
