package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The nodes keep a record with a high revision of the first catalog. It must not replace a newer
// one with a low revision of the second.
func TestSecondRecoveryKeepsRecords(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	cfg := hostConfig(t, "a")
	s := start(t, cfg, Options{})
	for i := range 300 {
		if err := s.session().SetDuty(t.Context(), catalog.Duty{Media: i}); err != nil {
			t.Fatal(err)
		}
	}
	create(t, s, "disk", "writethrough")
	writeVolume(t, s, "disk", 2)
	recoverAndRead := func() catalog.Medium {
		mustStop(t, s)
		wantRecovery(t, member.Recovery{Data: cfg.Data}, nil)
		s = start(t, cfg, Options{})
		eventually(t, "reconciled", func() bool { return s.cat.State().Restored == nil })
		rec, err := s.cat.MediumByName(t.Context(), "disk")
		if err != nil {
			t.Fatal(err)
		}
		return rec
	}
	rec := recoverAndRead()
	rec.Size *= 2
	if _, err := s.cat.UpdateMedium(t.Context(), rec); err != nil {
		t.Fatal(err)
	}
	if got := recoverAndRead(); got.Size != rec.Size {
		t.Errorf("the size is %d again, want %d", got.Size, rec.Size)
	}
}

// Two controllers that were believed lost form their old quorum, and then see the recovered one.
func TestTwoClustersAreReported(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	config := func(name string) *Config { return hostConfig(t, name, "--roles", "controller") }
	a, b, c := config("a"), config("b"), config("c")
	for _, s := range startControllers(t, a, b, c) {
		_ = s.Stop()
	}
	wantRecovery(t, member.Recovery{Data: a.Data}, nil)
	var old *Server
	for _, w := range []*waitingServer{startWaiting(t, b), startWaiting(t, c)} {
		var err error
		if old, err = w.result(t); err != nil {
			t.Fatal(err)
		}
	}
	recovered := start(t, a, Options{})
	eventually(t, "the old controller reports the other cluster, or has joined it", func() bool {
		old.membership.CheckSuperseded(t.Context())
		for _, p := range old.monitor.Health().Problems {
			if p.Code == "catalog-superseded" {
				return true
			}
		}
		return !old.membership.Controls()
	})
	if recovered.membership.CheckSuperseded(t.Context()); len(recovered.membership.Superseded()) > 0 {
		t.Error("the newer catalog counts as superseded")
	}
}
