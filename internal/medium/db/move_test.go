package db

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Every change of a stream counts as one, also those that leave its Version alone.
func TestKeyStateCoversGroups(t *testing.T) {
	d, key, name := openToSpill(t, vfs.NewMem(), 0), []byte(streamKey), []byte("g1")
	for what, change := range map[string]func(*Entries, *Group){
		"poll":        func(_ *Entries, g *Group) { m := g.Consumer(name); m.Seen++; g.Keep(m) },
		"new group":   func(s *Entries, _ *Group) { s.NewGroup([]byte("new"), StreamID{}, 0) },
		"lost group":  func(s *Entries, _ *Group) { s.Group([]byte("g2")).Drop() },
		"group's id":  func(_ *Entries, g *Group) { g.Last.Seq++; g.Save() },
		"stream's id": func(s *Entries, _ *Group) { s.SetState(s.State()) },
		"consumer":    func(_ *Entries, g *Group) { g.Keep(&Consumer{Name: []byte("new")}) },
		"claim":       func(_ *Entries, g *Group) { g.Deliver(StreamID{Ms: 2}, Delivery{Consumer: name, Count: 9}) },
		"ack":         func(_ *Entries, g *Group) { g.Ack(StreamID{Ms: 1}) },
	} {
		var state KeyState
		mustUpdate(t, d, func(tx *Tx) error { state = tx.State(key); return nil })
		mustUpdate(t, d, func(tx *Tx) error {
			s, err := tx.Entries(key, false)
			if change(s, s.Group(name)); tx.Unchanged(key, state) != (what == "poll") {
				t.Errorf("%s: wrong result", what)
			}
			return err
		})
	}
}

// A large key that changes while it is copied never appears at the target.
func TestChangedKeyDoesNotMove(t *testing.T) {
	d, other, key := openToSpill(t, vfs.NewMem(), spillLimit), openLimited(t, vfs.NewMem(), Options{}), []byte(streamKey)
	var move *Move
	mustUpdate(t, d, func(tx *Tx) error { move = tx.BeginMove(key); return nil })
	tx := other.Enter()
	other.clock = func() int64 { // A turn begins with this call.
		if other.tx.work > spillElements/2 {
			tx := d.Enter()
			defer tx.Leave()
			s, _ := tx.Entries(key, false)
			s.Group([]byte("g1")).Ack(StreamID{Ms: 1})
		}
		return 1000
	}
	tx.Leave()
	copied, err := d.CopyTo(t.Context(), other, Stream, key, key, false, move, time.Hour)
	if left := elementsAfterSweep(t, other); copied || !errors.Is(err, ErrMoveChanged) || left > 0 {
		t.Errorf("%v, %v, and %d records are left", copied, err, left)
	}
}
