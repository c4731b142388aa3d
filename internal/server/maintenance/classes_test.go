package maintenance

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A closed medium is opened only when data can move.
func TestNeedsVisit(t *testing.T) {
	now := time.Now()
	policy := catalog.Policy{Replicas: 2, Classes: catalog.Classes{Class: "ssd", ColdClass: "hdd", ColdAfter: time.Hour}}
	type world struct {
		st *catalog.State
		h  *catalog.Head
	}
	report := func(w world, id atoll.NodeID, r catalog.NodeReport) {
		n := w.st.Nodes[id]
		n.Report = r
		w.st.Nodes[id] = n
	}
	for name, c := range map[string]struct {
		edit func(world)
		want bool
	}{
		"nothing is due":    {func(world) {}, false},
		"data is due":       {func(w world) { w.h.Summary.Classes.Due = now }, true},
		"data is misplaced": {func(w world) { w.h.Summary.Classes.Misplaced = 1 }, true},
		"nodes changed":     {func(w world) { w.h.Summary.Classes.Layout++ }, true},
		"it crashed":        {func(w world) { w.h.Summary = nil }, true},
		"it is open":        {func(w world) { w.h.Summary, w.h.Process = nil, atoll.UUID{1} }, false},
		"ssd is crowded":    {func(w world) { report(w, 1, catalog.NodeReport{Total: 100, Free: 20}) }, true},
		"hdd is full":       {func(w world) { w.h.Summary.Classes.Due = now; report(w, 3, catalog.NodeReport{Full: true}) }, false},
		"ssd is full":       {func(w world) { report(w, 1, catalog.NodeReport{Total: 100, Full: true}) }, true},
		"no class can take misplaced data": {func(w world) {
			w.h.Summary.Classes.Misplaced = 1
			report(w, 1, catalog.NodeReport{Total: 100, Free: 14})
			report(w, 3, catalog.NodeReport{Full: true})
		}, false},
	} {
		st := &catalog.State{Nodes: map[atoll.NodeID]catalog.Node{}, Processes: map[atoll.UUID]catalog.Process{{1}: {}}}
		for i, class := range []string{"ssd", "ssd", "hdd", "hdd"} {
			st.Nodes[atoll.NodeID(i+1)] = catalog.Node{State: catalog.NodeActive, Up: true, Label: class, Report: catalog.NodeReport{Total: 100, Free: 90}}
		}
		h := catalog.Head{Epoch: 1, Summary: &catalog.Summary{Classes: catalog.ClassSummary{Layout: st.ClassLayout(), Due: now.Add(time.Minute)}}}
		c.edit(world{st, &h})
		if got := needsMove(st, st.ClassLayout(), policy, h, now); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// The pause doubles with each useless attempt, and ends when a class can take data again.
func TestPauseAfterUselessVisits(t *testing.T) {
	now, can := time.Now(), targets{replicas: true}
	var p pause
	for _, minutes := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
		p = p.next(can, now)
		if end := now.Add(minutes * time.Minute); !p.holds(can, end.Add(-time.Second)) || p.holds(can, end) {
			t.Fatalf("the pause is %v, want %d minutes", p.length, minutes)
		}
	}
	if can.sealed = true; p.holds(can, now) || p.next(can, now).length != time.Minute {
		t.Error("the pause outlasts the return of the cold class")
	}
}
