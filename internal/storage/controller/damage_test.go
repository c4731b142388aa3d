package controller

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestKnownDamageCountsAsMissing(t *testing.T) {
	st := inUse()
	damage := &catalog.Damage{Replicas: 1, Segments: []atoll.SegmentID{{Medium: 7, Ordinal: 1, Copyset: 1}}}
	for _, id := range []atoll.NodeID{2, 3} {
		change(st, id, func(n *catalog.Node) { n.Report.Damage = damage })
	}
	h := Health(st)
	if got := Durability(st, h.Problems); h.Grade != Degraded || got != "nothing is lost, but "+textShort {
		t.Errorf("the cluster is %s, and %s", h.Grade, got)
	}
	if !CanRead(st, []atoll.NodeID{2}, 0) {
		t.Error("one damaged replica has made the node's others suspect")
	}
	judge := func(id atoll.MediumID) Verdict {
		return NewMediaJudge(st).Judge(MediumFacts{ID: id, Replicas: 3, Copysets: []catalog.CopysetUse{{ID: 1}}})
	}
	if hit, other := judge(7), judge(8); hit.Grade != Degraded || hit.Guessed || other.Grade != Healthy {
		t.Errorf("the damaged medium is %+v, another %+v", hit, other)
	}
	damage.Replicas, damage.Err = 100, "no source"
	if other := judge(8); !other.Guessed {
		t.Errorf("beside damage that no report names, a medium is %+v", other)
	}
	if got := Durability(st, Health(st).Problems); !strings.Contains(got, "in question") {
		t.Errorf("after a repair has failed: %s", got)
	}
}
