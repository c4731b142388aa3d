package catalog

import (
	"errors"
	"testing"
)

func TestFlushesPushNoOtherEventOut(t *testing.T) {
	c := newCatalog(t)
	err := c.Note(t.Context(), Event{Kind: "call"})
	for range keepCounted + 5 {
		err = errors.Join(err, c.Note(t.Context(), Event{Kind: FlushEvent}))
	}
	wantErr(t, err, nil)
	must(c.TrimEvents(t.Context(), 1))(t)
	events, _, err := c.Events(t.Context(), "")
	if err != nil || len(events) != keepCounted+1 || events[0].Kind != "call" {
		t.Errorf("%d events remain: %v", len(events), err)
	}
}
