package medium_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A medium that could not be closed does not stay with a process that lives on.
func TestFailedCloseReleasesMedium(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a, b := c.Owner("a"), c.Owner("b")
		rec := a.Create("toy", 64)
		k := openToy(t, a, rec.ID)
		if err := k.put(1, 7); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		for _, id := range c.IDs() {
			c.Kill(id)
		}
		k.m.NoteRecordSoon() // Only a close with something to write needs the nodes.
		if err := k.m.Close(t.Context()); err == nil {
			t.Fatal("closed without nodes")
		}
		for _, id := range c.IDs() {
			c.Restart(id)
		}
		if h, err := b.Catalog.Head(t.Context(), rec.ID); err != nil || !h.Process.IsZero() || h.Clean {
			t.Fatalf("head after a failed close: %+v, %v", h, err)
		}
		openToy(t, b, rec.ID).check(t, map[uint64]uint64{1: 7})
	})
}

// A seal does not cancel the note that a caller has asked for, so the close writes it if it interrupts the first try.
func TestRequestedNoteOutlastsSeal(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a := c.Owner("a")
		k := openToy(t, a, a.Create("toy", 64).ID)
		must(t, k.put(1, 7))
		time.Sleep(2 * time.Second)
		for _, id := range c.IDs() {
			c.Kill(id)
		}
		k.m.NoteRecordSoon()
		synctest.Wait() // The note fails on these nodes, and the writer seals their segment.
		if err := k.m.Close(t.Context()); err == nil {
			t.Error("the close has succeeded without the note")
		}
	})
}

// A medium with nothing left to write closes without its nodes, and keeps what it has acknowledged.
func TestIdleMediumClosesWithoutNodes(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a := c.Owner("a")
		rec := a.Create("toy", 64)
		k := openToy(t, a, rec.ID)
		must(t, k.put(1, 7))
		time.Sleep(2 * time.Second) // The note that follows the first write is in the log by then.
		for _, id := range c.IDs() {
			c.Kill(id)
		}
		must(t, k.m.Close(t.Context()))
		for _, id := range c.IDs() {
			c.Restart(id)
		}
		openToy(t, c.Owner("b"), rec.ID).check(t, map[uint64]uint64{1: 7})
	})
}

// The log of a closed medium names it, wherever the last write fell in its segment.
func TestLogNamesClosedMedium(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a := c.Owner("a")
		rec := a.Create("toy", 64)
		k := openToy(t, a, rec.ID)
		if err := errors.Join(k.put(1, 7), k.m.Roll(t.Context(), catalog.Hot), k.m.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
		time.Sleep(atoll.LeaseTTL)
		copies, err := a.Nodes.List(t.Context(), rec.ID)
		if err != nil {
			t.Fatal(err)
		}
		found, err := medium.Find(t.Context(), a.Nodes, rec.ID, 0, copies)
		if err != nil || found.Record == nil || found.Record.Name != "toy" {
			t.Fatalf("found %+v, %v", found.Record, err)
		}
	})
}
