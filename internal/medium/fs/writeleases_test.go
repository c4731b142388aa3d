package fs

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// creator is a mount that asks for write leases.
type creator struct {
	*Client
	t     *testing.T
	at    Checkpoint
	files int
}

func newCreator(t *testing.T, space func() (total, free int64)) (*reopened, *creator) {
	r := newReopened(t)
	r.crash(Options{Medium: 7, Epoch: 2, ReadLeases: true, Space: space})
	c := &creator{Client: r.Attach(journalOptions()), t: t}
	c.AcceptLeases(func(_ context.Context, _ ReadLease, removed func()) { removed() })
	c.at = checkpoint(t, c.Client)
	return r, c
}

// create makes a file, and calls meanwhile before it asks for the lease.
func (c *creator) create(meanwhile func(name string)) (ino uint64, leased bool) {
	c.files++
	name, begun := fmt.Sprint(c.files), time.Now()
	a, err := c.Make(Root, name, Make{})
	no(c.t, err)
	c.LeaseCreated(&a, begun)
	if meanwhile != nil {
		meanwhile(name)
	}
	return a.Ino, c.LeaseWrites(Root, a.Ino)
}

func TestOverdueWriteLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		ino, _ := c.create(nil)
		c.Abandon()
		begun := time.Now()
		err := r.Freeze(t.Context(), func(context.Context) error { return nil })
		if took := time.Since(begun); !errors.Is(err, atoll.ErrUnavailable) || took < atoll.LiveMountGrace || !c.Recoverable() {
			t.Fatalf("after %v a snapshot returns %v; the mount can recover: %t", took, err, c.Recoverable())
		}
		_, err = r.Attach(ClientOptions{}).Attr(ino)
		no(t, errors.Join(err, r.Freeze(t.Context(), func(context.Context) error { return nil })))
		back, err := r.Recover(c.at, journalOptions())
		no(t, err)
		defer back.Close()
		if err := back.Replay(0, func() {}); !errors.Is(err, ErrNoSession) {
			t.Errorf("the mount may replay its changes after another client has read the file: %v", err)
		}
	})
}

func TestWriteLeaseExcludesOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		other := r.Attach(journalOptions())
		other.AcceptLeases(func(_ context.Context, _ ReadLease, removed func()) { removed() })
		checkpoint(t, other)
		var seen Attr
		lookUp := func(name string) { seen, _ = other.Lookup(Root, name) } // An error shows below.
		lease := func(name string) time.Duration {
			_, d := other.LeaseEntry(Root, name, &seen, time.Now())
			return d
		}
		if _, leased := c.create(func(name string) { lookUp(name); lease(name) }); leased {
			t.Error("a write lease is granted beside a read lease")
		}
		if _, leased := c.create(lookUp); !leased || lease("2") != 0 {
			t.Errorf("a read lease is granted beside a write lease (%t)", leased)
		}
		if _, leased := c.create(func(name string) { no(t, other.Unlink(Root, name)) }); leased {
			t.Error("a write lease is granted on a file that another client has changed")
		}
	})
}

func TestSnapshotSuspendsWriteLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		c.create(nil)
		done := make(chan error)
		go func() { done <- r.Freeze(t.Context(), func(context.Context) error { return nil }) }()
		synctest.Wait()
		_, during := c.create(nil)
		c.EndWriteLeases()
		no(t, <-done)
		if _, after := c.create(nil); during || !after {
			t.Errorf("a write lease is granted during a snapshot: %t, and after it: %t", during, after)
		}
	})
}

func TestWriteLeasesSetSpaceAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 30)
		r, c := newCreator(t, func() (int64, int64) { return 0, free.Load() })
		ino, leases := uint64(0), 0
		for last, leased := c.create(nil); leased && leases <= maxWriteLeases; last, leased = c.create(nil) {
			ino, leases = last, leases+1
		}
		if leases != maxClientWriteLeases {
			t.Fatalf("a client has %d write leases", leases)
		}
		free.Store(maxClientWriteLeases * WriteLeaseBytes)
		time.Sleep(purseAge)
		if _, err := r.Attach(ClientOptions{}).Make(Root, "other", Make{}); !errors.Is(err, ErrNoSpace) {
			t.Errorf("another client takes the space of the leases: %v", err)
		}
		no(t, c.Write(t.Context(), ino, make([]byte, WriteLeaseBytes), 0, false))
		if err := c.Write(t.Context(), ino, []byte{1}, WriteLeaseBytes, false); !errors.Is(err, ErrNoSpace) {
			t.Errorf("a write beyond the lease: %v", err)
		}
		c.EndWriteLeases()
		time.Sleep(purseAge)
		if _, leased := c.create(nil); leased {
			t.Error("a write lease is granted although space is short")
		}
	})
}

// The records of the mount's read leases are gone long before its write lease is overdue.
func TestChangesWaitForWriteLeaseOfLostMount(t *testing.T) {
	for name, change := range map[string]func(c *Client, ino uint64) error{
		"write":  func(c *Client, ino uint64) error { return c.Write(context.Background(), ino, []byte{1}, 0, false) },
		"rename": func(c *Client, _ uint64) error { return c.Rename(Root, "1", Root, "2", 0) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r, c := newCreator(t, nil)
			ino, _ := c.create(nil)
			c.AcceptLeases(nil)
			c.Abandon()
			time.Sleep(atoll.LiveMountGrace / 2)
			r.leases.sweep()
			if no(t, change(r.Attach(ClientOptions{}), ino)); c.Recoverable() {
				t.Errorf("the mount may replay its changes after another client's %s", name)
			}
		})
	}
}

func TestSlowMountKeepsWriteLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		ino, _ := c.create(nil)
		done := make(chan error, 1)
		go func() { _, err := r.Attach(ClientOptions{}).Attr(ino); done <- err }()
		for range 4 {
			time.Sleep(atoll.LiveMountGrace / 2)
			c.NoteHeard(time.Now())
		}
		if len(done) > 0 || !c.Recoverable() {
			t.Error("a mount whose messages keep arriving has lost its changes")
		}
		c.ReturnWriteLease(ino)(true)
		no(t, <-done)
	})
}

func TestWhoWaitsForWriteLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		other := r.Attach(ClientOptions{})
		_, err := other.Make(Root, "old", Make{})
		no(t, err)
		c.create(nil)
		begun := time.Now()
		if _, err = other.FindObject(Root, "old"); err != nil || time.Since(begun) >= atoll.LiveMountGrace {
			t.Fatalf("another object of the directory takes %v: %v", time.Since(begun), err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err = r.Freeze(ctx, func(context.Context) error { return nil }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a snapshot outlasts its deadline: %v", err)
		}
		if no(t, other.Sync(t.Context())); time.Since(begun) < atoll.LiveMountGrace || !c.Recoverable() {
			t.Errorf("a sync of everything ends after %v; the mount can recover: %t", time.Since(begun), c.Recoverable())
		}
	})
}

func TestNoWriteLeaseBesideCacheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		if !r.Attach(ClientOptions{}).Lease(func() {}) {
			t.Fatal("the cache lease is refused")
		}
		if _, leased := c.create(nil); leased {
			t.Error("a write lease is granted")
		}
	})
}

// An early write would wait for replicas, and its whole mount with it.
func TestNoWriteLeaseBelowMinimum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		for _, below := range []bool{true, false} {
			r.v.LacksReplicas.Store(below)
			if _, leased := c.create(nil); leased == below {
				t.Errorf("below the minimum: %v; a write lease: %v", below, leased)
			}
		}
	})
}

// All later requests of the mount wait for such a write, also its reads.
func TestLeasedWriteDoesNotWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newCreator(t, nil)
		ino, _ := c.create(nil)
		unwritten := r.dirty.most() + 1
		r.dirty.bytes.Add(unwritten)
		defer r.dirty.bytes.Add(-unwritten)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.Write(ctx, ino, make([]byte, WriteLeaseBytes), 0, false); err != nil {
			t.Errorf("a write under the lease: %v", err)
		}
		if err := c.Write(ctx, ino, []byte{1}, WriteLeaseBytes, false); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a write beyond the lease: %v", err)
		}
		if _, leased := c.create(nil); leased {
			t.Error("a write lease is granted although memory is full")
		}
	})
}

// The mount could not have come back to this primary, and the next one takes its replay.
func TestStoppingPrimaryKeepsWriteLease(t *testing.T) {
	ctx := context.Background()
	for name, call := range map[string]func(c *Client, ino uint64) error{
		"lookup": func(c *Client, _ uint64) error { _, err := c.Lookup(Root, "1"); return err },
		"read":   func(c *Client, ino uint64) error { _, err := c.Read(ctx, ino, []byte{0}, 0); return err },
		"seek":   func(c *Client, ino uint64) error { _, err := c.Seek(ino, 0, true); return err },
		"object": func(c *Client, ino uint64) error { _, err := c.Object(ino); return err },
		"find":   func(c *Client, _ uint64) error { _, err := c.FindObject(Root, "1"); return err },
		"list": func(c *Client, _ uint64) error {
			return c.ReadDirAttr(Root, 0, func(*Entry, *Attr) bool { return true })
		},
		"sync":   func(c *Client, ino uint64) error { return c.Fsync(ctx, ino) },
		"copy":   func(c *Client, ino uint64) error { _, err := c.Copy(ctx, ino, 0, ino, 1, 1); return err },
		"write":  func(c *Client, ino uint64) error { return c.Write(ctx, ino, []byte{1}, 0, false) },
		"link":   func(c *Client, ino uint64) error { _, err := c.Link(ino, Root, "2"); return err },
		"unlink": func(c *Client, _ uint64) error { return c.Unlink(Root, "1") },
		"rename": func(c *Client, _ uint64) error { return c.Rename(Root, "1", Root, "2", 0) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r, c := newCreator(t, nil)
			ino, _ := c.create(nil)
			other, begun := r.Attach(ClientOptions{}), time.Now()
			c.Abandon()
			r.closing.Store(true)
			err := call(other, ino)
			if took := time.Since(begun); !errors.Is(err, atoll.ErrClosed) || took >= atoll.LiveMountGrace || !c.Recoverable() {
				t.Errorf("after %v a %s returns %v; the mount can recover: %t", took, name, err, c.Recoverable())
			}
		})
	}
}
