package fs

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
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

// A client that begins during a quiet checkpoint does not leave the session syncing its names for ever.
func TestJoinDuringCheckpoint(t *testing.T) {
	r := newReopened(t)
	c, _, _ := sharer(t, r)
	made(t, r.Attach(ClientOptions{}), Root, "other", modeReg, 0)
	c.endRound(true)
	if synced := namesSynced(t, r, c, "after", 20); synced < 1 || synced > aloneAfter {
		t.Errorf("%d of 20 names were synced", synced)
	}
}

// A session stays among others while a client that takes a lock is joining it.
func TestLockCountsAsChange(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		c, ino := r.f.Attach(journalOptions()), made(t, r.u, Root, "a", modeReg, 0)
		c.session.company.Store(alone)
		released, result := make(chan struct{}), make(chan error)
		r.v.Intercept(func(write func() error) error {
			<-released
			return write()
		})
		go func() { result <- r.u.Lock(t.Context(), ino, wholeFile, nil) }()
		synctest.Wait()
		during := c.othersChanging()
		close(released)
		if no(t, <-result); !during || c.othersChanging() {
			t.Errorf("the lock counts during its sync: %t, and afterwards: %t", during, c.othersChanging())
		}
	})
}

// A journal must not repeat a rename over an existing name whose data another client had written and a crash has lost (F15).
func TestReplacingWithOthersFile(t *testing.T) {
	r := newReopened(t)
	c, _, _ := sharer(t, r)
	ino := made(t, r.Attach(ClientOptions{}), Root, "next", modeReg, 9000)
	if namesSynced(t, r, c, "name", aloneAfter); c.session.company.Load() != alone {
		t.Fatal("the session is not alone")
	}
	no(t, errors.Join(c.Rename(Root, "next", Root, "a", 0), c.CommitNames()))
	if r.crash(Options{Medium: 7, Epoch: 2}); r.size(t, ino) != 9000 {
		t.Error("the data of the renamed file are lost")
	}
}
