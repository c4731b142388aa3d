package fs

import (
	"errors"
	"fmt"
	"testing"
)

// namesSynced makes n files, and returns how many of them were durable when they were answered.
func namesSynced(t *testing.T, r *reopened, c *Client, prefix string, n int) (synced int) {
	for i := range n {
		_, err := c.Make(Root, fmt.Sprint(prefix, i), Make{})
		no(t, errors.Join(err, c.CommitNames()))
		if r.index.synced.Load() >= r.index.done.Load() {
			synced++
		}
	}
	return synced
}

// A client that writes now and then costs a busy mount only a few syncs each time, and builds on no name that a crash
// could lose.
func TestNamesBesideOccasionalWriter(t *testing.T) {
	r := newReopened(t)
	c, _, _ := sharer(t, r)
	other := r.Attach(ClientOptions{})
	for round := range 3 {
		no(t, other.announce())
		if r.index.synced.Load() < r.index.done.Load() {
			t.Fatalf("in round %d, another client begins before the names are durable", round)
		}
		if synced := namesSynced(t, r, c, fmt.Sprint("during", round), 20); synced != 20 {
			t.Errorf("%d of 20 names were synced during another client's change", synced)
		}
		other.changing.Add(-1)
		if synced := namesSynced(t, r, c, fmt.Sprint("after", round), 100); synced < 1 || synced > aloneAfter {
			t.Errorf("%d of 100 names were synced after another client's change", synced)
		}
	}
}

// Mounts that take turns sync once for each change, and not also before it.
func TestNamesOfAlternatingWriters(t *testing.T) {
	r := newReopened(t)
	c, _, _ := sharer(t, r)
	other := r.Attach(journalOptions())
	checkpoint(t, other)
	for i := range 20 {
		for k, c := range []*Client{c, other} {
			if synced := namesSynced(t, r, c, fmt.Sprint(k, "-", i, "-"), 2); i > 0 && (synced != 2 || c.session.company.Load() != amongOthers) {
				t.Fatalf("in turn %d, %d names were synced, and the state is %d", i, synced, c.session.company.Load())
			}
		}
	}
}

// A client that begins while a session is leaving keeps it from becoming alone.
func TestJoinInterruptsLeaving(t *testing.T) {
	r := newReopened(t)
	c, _, _ := sharer(t, r)
	c.session.company.Store(leaving)
	if no(t, c.join()); c.session.company.Load() != amongOthers {
		t.Errorf("the state is %d", c.session.company.Load())
	}
}
