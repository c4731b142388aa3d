package health

import (
	"fmt"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

func TestFloodsNeitherDropNorDelayOtherEvents(t *testing.T) {
	const flood = 10_000
	q := newEventQueue()
	for _, l := range q.lanes {
		for range flood {
			q.add(catalog.Event{Class: l.class, Kind: "call", Text: "create version", Actor: "flooder"})
		}
	}
	others := []catalog.Event{
		{Class: catalog.AdminEvents, Text: "delete user", Actor: "carol"},
		{Class: catalog.UserEvents, Text: "grant read access", Actor: "alice"},
		{Class: catalog.UserEvents, Text: "delete volume", Actor: "flooder"},
	}
	q.add(others...)
	first := q.next()
	for _, e := range others {
		if !slices.Contains(first, e) {
			t.Errorf("the first write lacks %+v", e)
		}
	}
	if !slices.Equal(q.next(), first) {
		t.Error("a write that has failed is not repeated")
	}
	total := 0
	for batch := first; len(batch) > 0; batch = q.next() {
		if len(batch) > catalog.MaxEventsAtOnce {
			t.Fatalf("a write has %d events", len(batch))
		}
		for _, e := range batch {
			n := 1
			_, _ = fmt.Sscanf(e.Text, "%d events were dropped", &n) // Any other event stands for itself.
			total += n
		}
		q.done()
	}
	if want := flood*len(q.lanes) + len(others); total != want {
		t.Errorf("%d events are recorded or counted, want %d", total, want)
	}
}
