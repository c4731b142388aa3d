package chaos

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Without faults, primaries follow the roaming clients around a cluster, and these see no error.
func TestRoaming(t *testing.T) {
	tiertest.Extended(t)
	if !inWorld(t) {
		return
	}
	t.Setenv("CHAOS_FOLLOW_AFTER", roamingDelay)
	c := newCluster(t, 3, 1)
	l := &Load{c: c}
	l.health = &healthWatch{servers: c.Servers, unserved: l.Unserved}
	moves, err := l.AddRoaming(t.Context(), 1)
	must(t, err)
	l.Start()
	_, err = rig.Eventually(t.Context(), servedLimit, "both media have gone round", func(context.Context) error {
		if min(moves[0].Load(), moves[1].Load()) <= int64(len(c.Servers)) {
			return errNotYet
		}
		return nil
	})
	l.Stop()
	l.Close()
	for _, r := range l.runners {
		must(t, r.lastErr)
	}
	must(t, err)
	must(t, c.Stop())
}
