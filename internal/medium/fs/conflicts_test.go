package fs

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// sharer returns a session without the lease that has made a file and keeps a journal.
func sharer(t *testing.T, r *reopened) (c *Client, ino uint64, at Checkpoint) {
	c = r.Attach(journalOptions())
	a, err := c.Make(Root, "a", Make{})
	no(t, err)
	return c, a.Ino, checkpoint(t, c)
}

func (r *reopened) size(t *testing.T, ino uint64) int64 {
	t.Helper()
	a, err := r.Attach(ClientOptions{}).Attr(ino)
	no(t, err)
	return a.Size
}

// Whatever another client does to a file in a journal makes it durable, and keeps it from the replay.
func TestConflictsAreStored(t *testing.T) {
	for what, do := range map[string]func(c *Client, ino uint64) error{
		"write": func(c *Client, ino uint64) error { return c.Write(t.Context(), ino, []byte("x"), 0, false) },
		"chmod": func(c *Client, ino uint64) error {
			_, err := c.SetAttr(t.Context(), ino, Set{Fields: SetMode})
			return err
		},
		"xattr":    func(c *Client, ino uint64) error { return c.SetXattr(ino, "user.a", nil, 0) },
		"chattr":   func(c *Client, ino uint64) error { return c.SetFlags(ino, Immutable) },
		"allocate": func(c *Client, ino uint64) error { return c.Allocate(t.Context(), ino, PunchHole|KeepSize, 0, 1) },
		"fsync":    func(c *Client, ino uint64) error { return c.Fsync(t.Context(), ino) },
	} {
		r := newReopened(t)
		c, ino, at := sharer(t, r)
		no(t, errors.Join(c.Write(t.Context(), ino, make([]byte, 9000), 0, false), do(r.Attach(ClientOptions{}), ino)))
		r.crash(Options{Medium: 7, Epoch: 2})
		c, err := r.Recover(at, journalOptions())
		if no(t, err); !c.WritesThrough(ino) || c.WritesThrough(Root) || r.size(t, ino) != 9000 {
			t.Errorf("after a %s the file has %d bytes, and is written through: %v", what, r.size(t, ino), c.WritesThrough(ino))
		}
	}
}

// A conflict lasts for as long as the journal may have the change, and no longer.
func TestConflictsEnd(t *testing.T) {
	r := newReopened(t)
	c, ino, at := sharer(t, r)
	other := r.Attach(ClientOptions{})
	write := func(c *Client) { no(t, c.Write(t.Context(), ino, []byte("x"), 0, false)) }
	write(c)
	for range journalRounds {
		checkpoint(t, c)
	}
	write(other)
	for range journalRounds + 1 {
		if !c.WritesThrough(ino) {
			t.Fatal("the conflict has ended early")
		}
		checkpoint(t, c)
	}
	if write(other); c.WritesThrough(ino) {
		t.Error("the conflict has not ended")
	}
	r.crash(Options{Medium: 7, Epoch: 2})
	c, err := r.Recover(at, journalOptions())
	if no(t, err); c.WritesThrough(ino) {
		t.Error("the index still has the conflict")
	}
}

// With too many conflicts a session writes everything through.
func TestManyConflicts(t *testing.T) {
	r := newReopened(t)
	c, ino, _ := sharer(t, r)
	other := r.Attach(ClientOptions{})
	no(t, c.Write(t.Context(), ino, make([]byte, 9000), 0, false))
	for range 2 * maxConflicts {
		a, err := c.Temp(Root, Make{})
		no(t, errors.Join(err, c.Write(t.Context(), a.Ino, []byte("x"), 0, false), other.Write(t.Context(), a.Ino, []byte("y"), 0, false)))
	}
	if n := len(c.storedConflicts()); n != maxConflicts+1 || !c.WritesThrough(ino) {
		t.Errorf("%d conflicts are stored", n)
	}
	if r.crash(Options{Medium: 7, Epoch: 2}); r.size(t, ino) != 9000 {
		t.Error("a write that is no longer replayed was lost")
	}
}

// A session that outlives a crash has not read anything that the crash lost.
func TestReadsAreDurable(t *testing.T) {
	r := newReopened(t)
	c, ino, _ := sharer(t, r)
	no(t, r.Attach(ClientOptions{}).Write(t.Context(), ino, make([]byte, 9000), 0, false))
	_, err := c.Read(t.Context(), ino, make([]byte, 10), 0)
	no(t, err)
	if r.crash(Options{Medium: 7, Epoch: 2}); r.size(t, ino) != 9000 {
		t.Error("what was read is lost")
	}
}

// Names are written through only while others are at work, and the first of those makes earlier ones durable.
func TestNamesBesideOthers(t *testing.T) {
	r := newReopened(t)
	c, ino, _ := sharer(t, r)
	_, err := c.Make(Root, "before", Make{})
	if no(t, err); c.session.company.Load() != alone {
		t.Error("the only writer writes names through")
	}
	no(t, r.Attach(ClientOptions{}).Lock(t.Context(), ino, wholeFile, nil))
	if r.index.synced.Load() < r.index.done.Load() {
		t.Error("another client has a lock, and an earlier name is not durable")
	}
	_, err = c.Make(Root, "after", Make{})
	no(t, errors.Join(err, c.CommitNames()))
	r.crash(Options{Medium: 7, Epoch: 2})
	_, err = r.Attach(ClientOptions{}).Lookup(Root, "after")
	no(t, err)
}

// A change after the grace period ends the right to replay.
func TestLateSessionReplaysNothing(t *testing.T) {
	r := newReopened(t)
	_, ino, at := sharer(t, r)
	r.crash(Options{Medium: 7, Epoch: 2})
	r.recoveries.list[0].session.crashed.Add(-int64(2 * atoll.MountGrace))
	no(t, r.Attach(ClientOptions{}).Write(t.Context(), ino, []byte("x"), 0, false))
	c, err := r.Recover(at, journalOptions())
	no(t, err)
	if err := c.Replay(0, func() { t.Error("replayed over another client's write") }); !errors.Is(err, ErrNoSession) {
		t.Errorf("the replay returns %v", err)
	}
}

// A session does not write into a file whose creation a crash can lose.
func TestWritesDependOnNames(t *testing.T) {
	r := newReopened(t)
	c, _, _ := sharer(t, r)
	b, err := r.Attach(ClientOptions{}).Make(Root, "b", Make{})
	no(t, errors.Join(err, c.Write(t.Context(), b.Ino, []byte("x"), 0, false)))
	r.crash(Options{Medium: 7, Epoch: 2})
	_, err = r.Attach(ClientOptions{}).Lookup(Root, "b")
	no(t, err)
}

// Trying again and again does not keep others waiting for ever.
func TestGraceIsNotRenewed(t *testing.T) {
	r := newReopened(t)
	c, _, at := sharer(t, r)
	c.Abandon()
	c.session.lostAt.Add(-int64(2 * totalGrace))
	c, err := r.Recover(at, journalOptions())
	no(t, err)
	if c.Abandon(); c.inGrace() {
		t.Error("the grace period has begun again")
	}
}

// A write's mark counts only if its data were durable before the crash.
func TestMarkWithoutData(t *testing.T) {
	for _, synced := range []bool{false, true} {
		r := newReopened(t)
		c, ino, at := sharer(t, r)
		no(t, errors.Join(c.Write(t.Context(), ino, make([]byte, 9000), 0, false), c.For(2).MarkDone(ino, 9000), r.syncNames()))
		if synced {
			no(t, r.Attach(ClientOptions{}).Fsync(t.Context(), ino))
		}
		for epoch := range uint64(2) { // A conflict during the first recovery changes nothing.
			r.crash(Options{Medium: 7, Epoch: 2 + epoch})
			c, err := r.Recover(at, journalOptions())
			no(t, err)
			if n, applied := c.Applied(2); applied != synced || applied && n != 9000 {
				t.Errorf("synced: %v; applied: %v, with %d bytes", synced, applied, n)
			}
			no(t, c.Exclude(ino))
		}
	}
}
