package clienttest

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

// WantEvent waits for an event with a text and an object. It must name the actor, and the address of a client unless
// actor is empty.
func WantEvent(t *testing.T, s Server, text, object, actor string) (found catalog.Event) {
	t.Helper()
	var events []catalog.Event
	defer func() {
		if found.ID == "" {
			t.Logf("the events are %+v", events)
		}
	}()
	Eventually(t, "the event "+text+": "+object, func() bool {
		var err error
		events, _, err = s.Env().Catalog.Events(t.Context(), "")
		NoError(t, err)
		i := slices.IndexFunc(events, func(e catalog.Event) bool { return e.Text == text && e.Object == object })
		if i >= 0 {
			found = events[i]
		}
		return i >= 0
	})
	if actor != "" && (found.Actor != actor || found.Address == "") {
		t.Errorf("%+v: want it by %s, with an address", found, actor)
	}
	return found
}
