package catalog

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

func TestRoutineChangesSpareThoseWithTheSameVerb(t *testing.T) {
	for _, pair := range [][2]Event{
		{{Text: "make user an administrator"}, {Text: "make directory"}},
		{{Text: "make bucket public"}, {Text: "make an object public by its ACL in bucket"}},
		{{Text: "delete volume permanently"}, {Text: "delete version 7 of volume"}},
		{{Text: "move volume to the trash", Topic: "move to trash"}, {Text: "move volume", Topic: "move volume"}},
	} {
		events := append([]Event{pair[0]}, slices.Repeat(pair[1:], 10)...)
		for i := range events {
			events[i].Actor = Root
		}
		if surplus := surplusEvents(events, 5); len(surplus) != 6 || surplus[0] == 0 {
			t.Errorf("%q, then %q: the events %v go", pair[0].Text, pair[1].Text, surplus)
		}
	}
}

func TestFloodsDisplaceOnlyThemselves(t *testing.T) {
	const keep = 10
	c, at := newCatalog(t), time.Now()
	var all []Event
	add := func(n int, e Event) {
		for i := range n {
			next := e
			at = at.Add(time.Millisecond)
			if next.Time = at; e.Actor == "anonymous" {
				next.Actor = fmt.Sprint("10.0.0.1:", i)
				next.Address = next.Actor
			}
			all = append(all, next)
		}
	}
	add(1, Event{Kind: "call", Text: "delete user", Actor: "carol", Class: AdminEvents})
	add(1, Event{Kind: "call", Text: "delete volume", Actor: "alice", Class: UserEvents})
	add(1, Event{Kind: "call", Text: "grant read access", Actor: "bob"}) // An older server stores no class.
	add(1, Event{Kind: "node", Text: "node is down"})
	add(1, Event{Kind: "security", Level: "warn", Text: "bob is refused", Actor: "bob", Class: RefusalEvents})
	add(50, Event{Kind: "call", Text: "create version", Actor: "alice", Class: UserEvents})
	add(50, Event{Kind: "move", Text: "moved"})
	add(keepCounted, Event{Kind: "security", Level: "warn", Text: "call refused: no login", Actor: "anonymous"})
	add(keepCounted, Event{Kind: "security", Level: "warn", Text: "call refused: no login", Actor: "anonymous", Class: RefusalEvents})
	for batch := range slices.Chunk(all, MaxEventsAtOnce) {
		wantErr(t, c.Note(t.Context(), batch...), nil)
	}
	must(c.TrimEvents(t.Context(), keep))(t)
	events, _, err := c.Events(t.Context(), "")
	wantErr(t, err, nil)
	got := map[string]int{}
	for _, e := range events {
		got[e.Text]++
	}
	want := map[string]int{
		"delete user": 1, "delete volume": 1, "grant read access": 1, "create version": keep - 2, "node is down": 1, "moved": keep - 1,
		"bob is refused": 1, "call refused: no login": keepCounted - 1,
	}
	if !maps.Equal(got, want) || !events[len(events)-1].Time.Equal(at) {
		t.Errorf("these remain: %v, want %v with the newest", got, want)
	}
}
