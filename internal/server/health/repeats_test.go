package health

import (
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestFloodOfFlushesIsCounted(t *testing.T) {
	r, now := newRepeatCounter(), time.Now()
	events, counted, ofBob := 0, 0, ""
	flush := func(user, address, database string) {
		r.add(catalog.Event{Kind: catalog.FlushEvent, Text: "flushed", Actor: user, Address: address, Object: database})
	}
	for second := range 300 {
		now = now.Add(time.Second)
		for i := 0; i < 100 && second < 100; i++ {
			flush("alice", fmt.Sprint("host:", second), fmt.Sprint("db", i))
		}
		if second == 50 {
			flush("bob", "", "orders")
		}
		for _, e := range r.take(now, false) {
			n := 1
			for _, format := range []string{"flushed %d times", "further databases flushed %d times"} {
				_, _ = fmt.Sscanf(e.Text, format, &n) // A single flush has no number.
			}
			events, counted = events+1, counted+n
			if e.Actor == "bob" {
				ofBob = fmt.Sprint(e.Object, " at ", second)
			}
		}
	}
	if events != 3*(maxUserRepeats+1)+1 || counted != 10_001 || ofBob != "orders at 50" || len(r.counts)+len(r.perUser) > 0 {
		t.Errorf("%d events count %d flushes, bob's is %q, and %d counts remain", events, counted, ofBob, len(r.counts))
	}
}

func TestRefusalsFromManyAddressesTakeBoundedMemory(t *testing.T) {
	r := newRepeatCounter()
	for i := range 10_000 {
		address := fmt.Sprintf("host%d:1", i)
		r.add(catalog.Event{Class: catalog.RefusalEvents, Text: "call refused", Actor: address, Address: address})
	}
	if events := r.take(time.Now(), false); len(events) != maxUserRepeats+1 || len(r.counts) != len(events) {
		t.Errorf("there are %d events and %d counts", len(events), len(r.counts))
	}
}

func BenchmarkNoteFlush(b *testing.B) {
	l := NewEventLog(EventOptions{Host: "host"})
	for b.Loop() {
		l.NoteFlush(api.Origin{User: "alice", Address: "127.0.0.1:40000"}, "alice/db0")
	}
}
