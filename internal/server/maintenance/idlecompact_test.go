package maintenance

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
)

func TestAcceptedGarbageIsNotDue(t *testing.T) {
	now := time.Now()
	for bytes, want := range map[int64]bool{800: false, 850: false, 1000: true, 400: true} {
		g := closedGarbage{accepted: 800}
		first, later := g.due(bytes, now), g.due(bytes, now.Add(volume.IdlePeriod))
		if first || later != want {
			t.Errorf("%d bytes after 800: due immediately %v, later %v", bytes, first, later)
		}
	}
}

func TestBelowShare(t *testing.T) {
	rec, s := catalog.Medium{Policy: catalog.Policy{Replicas: 3}}, &catalog.Summary{Mapped: 900}
	if !belowShare(rec, s, 3*99) || belowShare(rec, s, 3*101) || belowShare(rec, nil, 1) {
		t.Error("a medium stays closed only if its summary shows that at most a tenth is dead")
	}
}
