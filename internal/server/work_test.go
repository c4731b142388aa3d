package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// A server with much to do opens nothing that another can, and gives up one medium when
// that lasts, but not soon another.
func TestBusyServer(t *testing.T) {
	virtualtest.Run(t, testBusyServer)
}

func testBusyServer(t *testing.T) {
	first, second := pair(t, Options{weighEvery: time.Hour})
	ctx := t.Context()
	tell := func(s *Server, work int64) {
		t.Helper()
		if err := s.session().SetDuty(ctx, catalog.Duty{Work: work}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "others know it", func() bool {
			id := s.session().ID()
			return first.cat.State().Processes[id].Duty.Work == work && second.cat.State().Processes[id].Duty.Work == work
		})
	}
	for i, work := range []int64{9000, 8000, 3000} {
		name := fmt.Sprint("disk", i)
		create(t, first, name, "writeback")
		dialNBD(t, first, name)
		o, ok := hosted(first, name)
		if !ok {
			t.Fatalf("%s is not open where it was asked for", name)
		}
		o.SetWork(work)
	}
	tell(first, 20000)
	create(t, first, "late", "writeback")
	c := dialNBD(t, first, "late")
	if _, ok := hosted(second, "late"); !ok {
		t.Error("a busy server has opened another volume")
	}
	if err := c.WriteAt(ctx, []byte("x"), 0, true); err != nil {
		t.Error(err)
	}

	h := maintenance.NewShedder(second.worker)
	now := time.Now()
	gone := func() (n int) {
		for i := range 3 {
			if _, ok := hosted(first, fmt.Sprint("disk", i)); !ok {
				n++
			}
		}
		return n
	}
	for i := range 2 * maintenance.ShedAfter {
		if err := h.Look(ctx, now); err != nil {
			t.Fatal(err)
		}
		want := 0
		if i >= maintenance.ShedAfter-1 {
			want = 1
		}
		if n := gone(); n != want {
			t.Fatalf("%d volumes are gone after look %d, want %d", n, i+1, want)
		}
		now = now.Add(maintenance.ShedEvery)
	}
	if _, ok := hosted(second, "disk0"); !ok {
		t.Error("it was not the volume whose move helps most")
	}
}
