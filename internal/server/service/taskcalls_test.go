package service

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestOnlyReceivingMirrorsAreTasks(t *testing.T) {
	pending := &catalog.PendingSnapshot{ID: "ab12", Progress: []catalog.MirrorProgress{{Bytes: 3}, {Bytes: 4}}}
	tasks := mirrorTasks(map[string]catalog.Mirror{
		"shop": {Name: "shop", Role: catalog.MirrorFollower, Pending: pending},
		"idle": {Name: "idle", Role: catalog.MirrorFollower},
		"ours": {Name: "ours", Role: catalog.MirrorSource, Pending: pending},
	})
	if len(tasks) != 1 {
		t.Fatalf("got %d tasks, want 1", len(tasks))
	}
	if m := tasks[0].message(); m.What != "receive mirror shop" || m.Done != 7 {
		t.Errorf("got task %v", m)
	}
	if _, err := tasks[0].abort(t.Context()); !errors.Is(err, atoll.ErrUnsupported) {
		t.Errorf("cancel: %v", err)
	}
}
