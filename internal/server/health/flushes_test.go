package health

import (
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
)

func TestFloodOfFlushesIsCounted(t *testing.T) {
	f, now := newFlushCounter(), time.Now()
	events, counted, ofBob := 0, 0, ""
	for second := range 300 {
		now = now.Add(time.Second)
		for i := 0; i < 100 && second < 100; i++ {
			f.add(api.Origin{User: "alice", Address: fmt.Sprint("host:", second)}, fmt.Sprint("db", i), now)
		}
		if second == 50 {
			f.add(api.Origin{User: "bob"}, "orders", now)
		}
		due, _ := f.take(now)
		for _, c := range due {
			events, counted = events+1, counted+c.count
			if c.user == "bob" {
				ofBob = fmt.Sprint(c.event().Object, " at ", second)
			}
		}
	}
	if events != 3*(maxUserFlushes+1)+1 || counted != 10_001 || ofBob != "orders at 50" || len(f.counts)+len(f.perUser) > 0 {
		t.Errorf("%d events count %d flushes, bob's is %q, and %d counts remain", events, counted, ofBob, len(f.counts))
	}
}

func BenchmarkNoteFlush(b *testing.B) {
	l := NewEventLog(EventOptions{})
	for b.Loop() {
		l.NoteFlush(api.Origin{User: "alice", Address: "127.0.0.1:40000"}, "alice/db0")
	}
}
