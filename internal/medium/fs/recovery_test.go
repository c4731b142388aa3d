package fs

import (
	"bytes"
	"context"
	"errors"
	"os"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/volume"
)

func journalOptions() ClientOptions {
	o := mountOptions()
	o.Session.Journal = true
	return o
}

func checkpoint(t *testing.T, c *Client) Checkpoint {
	t.Helper()
	at, err := c.Checkpoint(t.Context(), true, func() bool { return true })
	no(t, err)
	return at
}

func (r *reopened) crash(o Options) {
	r.Abort()
	r.open(o)
}

// No inode gets the number of one that a crash has lost.
func TestLostNumbersAreNotReused(t *testing.T) {
	r := newReopened(t)
	checkpoint(t, r.Attach(journalOptions()))
	known := r.next.Add(20_000) // This simulates many lost batches.
	r.crash(Options{Medium: 7, Epoch: 2})
	r.crash(Options{Medium: 7, Epoch: 3})
	if next := r.next.Load(); next < known+lostNumbers {
		t.Errorf("the next number is %d, and a kernel knows %d", next, known)
	}
}

// An opening may have waited long for space. A new mount, which serves nothing before its first checkpoint ends, does not wait again.
func TestNewMountDoesNotWaitForSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReopened(t)
		checkpoint(t, r.Attach(journalOptions()))
		r.Abort()
		r.v.Writes.Arm(0, 1<<30)
		r.open(Options{Medium: 7, Epoch: 2})
		r.v.Writes.Clear()
		c := r.Attach(journalOptions())
		if _, err := c.Checkpoint(t.Context(), true, func() bool { return true }); err != ErrNoSpace || r.index.Prepared() {
			t.Errorf("the first checkpoint tried to write, and returned %v", err)
		}
		if at := checkpoint(t, c); at.Token == 0 {
			t.Error("the second checkpoint has no token, although there is space again")
		}
	})
}

// The token of the session with the lease is void once another client has changed, synced or locked
// anything, and comes back with the second checkpoint after that.
func TestOthersRevokeToken(t *testing.T) {
	r := newReopened(t)
	other := r.Attach(ClientOptions{})
	a, err := other.Make(Root, "a", Make{})
	no(t, err)
	c := r.Attach(journalOptions())
	c.Lease(func() {})
	for what, do := range map[string]func() error{
		"write": func() error { return other.Write(t.Context(), a.Ino, []byte("x"), 0, false) },
		"make":  func() error { _, err := other.Make(Root, "b", Make{}); return err },
		"chmod": func() error { _, err := other.SetAttr(t.Context(), a.Ino, Set{Fields: SetMode}); return err },
		"fsync": func() error { return other.Fsync(t.Context(), a.Ino) },
		"lock": func() error {
			defer other.Unlock(a.Ino, 0)
			return other.Lock(t.Context(), a.Ino, wholeFile, nil)
		},
	} {
		before := checkpoint(t, c)
		no(t, do())
		v, err := r.index.get(recoveryKey())
		stored, derr := decodeRecoveries(v)
		no(t, errors.Join(err, derr))
		first, second := checkpoint(t, c), checkpoint(t, c)
		if before.Token == 0 || stored.list[0].token != 0 || first.Token != 0 || second.Token == 0 || second.Token == before.Token {
			t.Errorf("around a %s the tokens are %d, %d, %d, %d", what, before.Token, stored.list[0].token, first.Token, second.Token)
		}
	}
}

// A crashed session is recovered only from the state that its crash has left.
func TestRecoveryOfAnotherState(t *testing.T) {
	for what, next := range map[string]Options{
		"a later epoch": {Medium: 7, Epoch: 3}, "a clone": {Medium: 8, Epoch: 2}, "a restore": {Medium: 7, Epoch: 2, Restored: true},
	} {
		r := newReopened(t)
		at := checkpoint(t, r.Attach(journalOptions()))
		if r.Abort(); next.Epoch == 3 {
			r.openAsRelease()
		}
		r.open(next)
		if _, err := r.Recover(at, journalOptions()); err != ErrNoSession {
			t.Errorf("recovered in %s: %v", what, err)
		}
	}
	r := newReopened(t)
	at := checkpoint(t, r.Attach(journalOptions()))
	no(t, r.Freeze(t.Context(), func(context.Context) error { return nil }))
	if _, err := r.Recover(at, journalOptions()); !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("recovered while it is connected: %v", err)
	}
	no(t, r.Check(t.Context()))
	r.crash(Options{Medium: 7, Epoch: 4}) // Two attempts to open have failed.
	_, err := r.Recover(at, journalOptions())
	no(t, err)
}

// A session outlives a crash during a snapshot, but no other state with that snapshot's pages passes for such a crash.
func TestCrashDuringSnapshot(t *testing.T) {
	next := Options{Medium: 7, Epoch: 2}
	for what, c := range map[string]struct {
		made, restored bool
		next           Options
		want           error
	}{
		"before the version": {next: next},
		"after the version":  {made: true, next: next},
		"failed openings":    {made: true, next: Options{Medium: 7, Epoch: 4}},
		"a restore":          {made: true, restored: true, next: next, want: ErrNoSession},
		"a clone":            {made: true, next: Options{Medium: 8, Epoch: 2}, want: ErrNoSession},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newReopened(t)
			_, _, at := sharer(t, r)
			no(t, r.Freeze(t.Context(), func(ctx context.Context) (err error) {
				if c.made {
					_, err = r.v.Backup(ctx, volume.BackupOptions{})
				}
				r.index.Abort()
				return err
			}))
			if r.Abort(); c.restored {
				no(t, r.v.Restore(t.Context(), r.v.State().LastNumber))
			}
			r.v.Crash(func() {})
			r.open(c.next)
			recovered, err := r.Recover(at, journalOptions())
			if err == nil {
				err = recovered.Replay(0, func() {})
			}
			if err != c.want {
				t.Errorf("%s: the recovery returns %v, want %v", what, err, c.want)
			}
		})
	}
}

// The record of release 0.3.0 is read.
func TestRecoveryAfterReleasedPrimary(t *testing.T) {
	r := newReopened(t)
	_, _, at := sharer(t, r)
	v, err := r.index.get(recoveryKey())
	no(t, err)
	first := slices.Clone(v[:len(v)-1]) // Version 1 lacks the snapshot's number.
	first[len(recoveryMagic)] = 1
	b := r.index.batch()
	b.delete(recoveryKey())
	b.set([]byte{keyRecovery}, first)
	no(t, errors.Join(b.commit(), r.index.sync()))
	r.crash(Options{Medium: 7, Epoch: 2})
	_, err = r.Recover(at, journalOptions())
	no(t, err)
}

// Others wait long for a mount that the crash of a primary has not hit, and briefly for any other.
func TestLongGracePeriod(t *testing.T) {
	local, remote := journalOptions(), journalOptions()
	remote.Session.Disconnect = func() {}
	crash := func(r *reopened, _ *Client) { r.crash(Options{Medium: 7, Epoch: 2}) }
	absentFor := func(d time.Duration) func(*reopened, *Client) {
		return func(r *reopened, c *Client) {
			c.Abandon()
			c.session.crashed.Add(int64(time.Minute - d))
			r.expireSessions(time.Now().Add(time.Minute))
			crash(r, c)
		}
	}
	pausedFor := func(d time.Duration, resume bool) func(*reopened, *Client) {
		return func(r *reopened, c *Client) {
			c.Suspend()
			id, _, err := c.ParkRecoverable(nil)
			no(t, err)
			c.session.parked = time.Now().Add(time.Minute - d)
			if r.expireSessions(time.Now().Add(time.Minute)); resume {
				_, _, err = r.Resume(id, remote, func() {})
				no(t, err)
			}
			crash(r, c)
		}
	}
	awaitedInVain := func(r *reopened, c *Client) {
		crash(r, c)
		r.expireSessions(time.Now().Add(time.Minute))
		r.crash(Options{Medium: 7, Epoch: 3})
	}
	for what, c := range map[string]struct {
		first, then ClientOptions
		fault       func(*reopened, *Client)
		long        bool
	}{
		"a mount that has become remote": {local, remote, crash, true},
		"a mount that has become local":  {remote, local, crash, false},
		"a crash after a short absence":  {remote, remote, absentFor(0), true},
		"a crash after a long absence":   {remote, remote, absentFor(2 * atoll.MountGrace), false},
		"a crash after a short pause":    {remote, remote, pausedFor(2*atoll.MountGrace, false), true},
		"a crash after a long pause":     {remote, remote, pausedFor(2*atoll.LiveMountGrace, false), false},
		"a crash right after a return":   {remote, remote, pausedFor(2*atoll.LiveMountGrace, true), true},
		"a second crash much later":      {remote, remote, awaitedInVain, false},
		"a second crash":                 {remote, remote, func(r *reopened, c *Client) { crash(r, c); r.crash(Options{Medium: 7, Epoch: 3}) }, true},
		"a stop after a crash":           {remote, remote, func(r *reopened, c *Client) { crash(r, c); r.reopen(Options{Medium: 7, Epoch: 3}) }, true},
		"a move after the mount's death": {remote, remote, func(r *reopened, c *Client) { c.Abandon(); r.reopen(Options{Medium: 7, Epoch: 2}) }, false},
	} {
		r := newReopened(t)
		mount := r.Attach(c.first)
		checkpoint(t, mount)
		mount.Suspend()
		id, _, err := mount.ParkRecoverable(nil)
		no(t, err)
		mount, _, err = r.Resume(id, c.then, func() {})
		no(t, err)
		checkpoint(t, mount)
		c.fault(r, mount)
		mount = r.recoveries.list[0]
		awaitedFor := func(d time.Duration) bool {
			mount.session.crashed.Store(time.Now().Add(-d).UnixNano())
			return mount.inGrace()
		}
		if awaitedFor(atoll.MountGrace+time.Second) != c.long || awaitedFor(atoll.LiveMountGrace+time.Second) {
			t.Errorf("%s: want a long grace period: %v", what, c.long)
		}
	}
}

// A replay that makes progress is awaited for as long as its session lasts.
func TestSlowReplayIsAwaited(t *testing.T) {
	r := newReopened(t)
	_, _, at := sharer(t, r)
	r.crash(Options{Medium: 7, Epoch: 2})
	c, err := r.Recover(at, journalOptions())
	no(t, err)
	c.session.lostAt.Add(-int64(time.Minute))
	if no(t, c.Replay(0, func() {})); !c.inGrace() {
		t.Error("others may change files during the replay")
	}
}

// An append that an append-only file has already is replayed, but not for a client that may have forged it.
func TestReplayToAppendOnlyFile(t *testing.T) {
	for maxLocks, want := range []error{nil, ErrPerm} {
		r, o := newReopened(t), journalOptions()
		c, ino, at := sharer(t, r)
		no(t, errors.Join(c.SetFlags(ino, AppendOnly), c.Write(t.Context(), ino, []byte("x"), 0, false), r.Sync(t.Context())))
		r.crash(Options{Medium: 7, Epoch: 2})
		o.MaxLocks = maxLocks
		c, err := r.Recover(at, o)
		no(t, err)
		write := func() { err = c.Write(t.Context(), ino, []byte("x"), 0, false) }
		if no(t, c.Replay(0, write)); err != want {
			t.Errorf("with MaxLocks %d the replay returns %v, want %v", maxLocks, err, want)
		}
		no(t, c.Recovered(t.Context(), nil, o, func() {}))
		if write(); err != ErrPerm {
			t.Errorf("after the recovery an overwrite returns %v", err)
		}
	}
}

// Unlinked files are kept until it is known whether the kernel holds them, or it has not come back.
func TestRecoveryKeepsUnlinked(t *testing.T) {
	r, o := newReopened(t), journalOptions()
	c := r.Attach(o)
	held, err := c.Temp(Root, Make{})
	closed, cerr := c.Temp(Root, Make{})
	no(t, errors.Join(err, cerr))
	at := checkpoint(t, c)
	r.crash(Options{Medium: 7, Epoch: 2})
	c, err = r.Recover(at, o)
	no(t, errors.Join(err, r.stored(closed.Ino)))
	no(t, c.Recovered(t.Context(), map[uint64]uint64{held.Ino: 1}, o, func() {}))
	if no(t, r.stored(held.Ino)); r.stored(closed.Ino) != ErrNotExist {
		t.Error("a file that nobody holds is kept")
	}
	r.crash(Options{Medium: 7, Epoch: 3})
	if r.expireSessions(time.Now().Add(2 * MaxPause)); r.stored(held.Ino) != ErrNotExist {
		t.Error("a file is kept for a mount that has not come back")
	}
	no(t, r.Check(t.Context()))
}

// After the grace period others go on, and the session's locks are lost with its mount.
func TestGracePeriodEnds(t *testing.T) {
	r, o := newReopened(t), journalOptions()
	c := r.Attach(o)
	no(t, c.Lock(t.Context(), Root, wholeFile, nil))
	at := checkpoint(t, c)
	r.crash(Options{Medium: 7, Epoch: 2})
	r.recoveries.list[0].session.crashed.Add(-int64(atoll.MountGrace))
	no(t, r.Attach(ClientOptions{}).Lock(t.Context(), Root, wholeFile, nil))
	c, err := r.Recover(at, o)
	if err == nil {
		err = c.Recovered(t.Context(), nil, o, func() {})
	}
	if !errors.Is(err, ErrNoSession) {
		t.Errorf("recovered with a lock that another has: %v", err)
	}
}

// The grace period does not run while the primary cannot serve.
func TestGracePeriodWaitsForCatalog(t *testing.T) {
	r, o := newReopened(t), journalOptions()
	c, other := r.Attach(o), r.Attach(ClientOptions{})
	no(t, c.Lock(t.Context(), Root, wholeFile, nil))
	at := checkpoint(t, c)
	c.Abandon()
	c.session.crashed.Add(-int64(time.Hour))
	c.session.lostAt.Add(-int64(time.Minute))
	r.v.LeaseInDoubt.Store(true)
	if err := other.Lock(t.Context(), Root, wholeFile, nil); !errors.Is(err, atoll.ErrUnavailable) {
		t.Errorf("a lock during the outage: %v", err)
	}
	r.v.LeaseInDoubt.Store(false)
	c, err := r.Recover(at, o)
	no(t, err)
	no(t, c.Recovered(t.Context(), nil, o, func() {}))
	if len(c.Locked()) != 1 {
		t.Error("the session has lost its lock")
	}
}

// A mount that has only lost its connection keeps its locks for as long as a paused one, and delays no others.
func TestDisconnectedMountKeepsLocks(t *testing.T) {
	r := newReopened(t)
	c, other := r.Attach(journalOptions()), r.Attach(ClientOptions{})
	no(t, c.Lock(t.Context(), Root, wholeFile, nil))
	checkpoint(t, c)
	c.Abandon()
	late := time.Now().Add(2*atoll.MountLockGrace - time.Second)
	no(t, other.Lock(t.Context(), Root+1, wholeFile, nil))
	r.expireSessions(late)
	if err := other.Lock(t.Context(), Root, wholeFile, nil); err != ErrLocked {
		t.Errorf("a lock that nobody has wanted so far: %v", err)
	}
	r.expireSessions(late)
	no(t, other.Lock(t.Context(), Root, wholeFile, nil))
}

// A client that only waits for a lock does not revoke its holder's token.
func TestWaiterRevokesNothing(t *testing.T) {
	r := newReopened(t)
	c, waiter := r.Attach(journalOptions()), r.Attach(ClientOptions{})
	no(t, c.Lock(t.Context(), Root, wholeFile, nil))
	before := checkpoint(t, c).Token
	_, err := waiter.LockedBy(Root, wholeFile)
	if no(t, err); waiter.Lock(t.Context(), Root, wholeFile, nil) != ErrLocked || before == 0 || checkpoint(t, c).Token != before {
		t.Error("the waiter has the lock, or the holder no token")
	}
}

// A checkpoint makes changes durable even if it cannot describe the locks.
func TestCheckpointWithManyLocks(t *testing.T) {
	r := newReopened(t)
	c := r.Attach(journalOptions())
	a, err := c.Make(Root, "a", Make{})
	no(t, errors.Join(err, c.Write(t.Context(), a.Ino, make([]byte, 9000), 0, false)))
	for ino := range uint64(maxCheckpointLocks + 1) {
		no(t, c.Lock(t.Context(), ino, wholeFile, nil))
	}
	if at := checkpoint(t, c); at.Session != 0 {
		t.Errorf("a checkpoint with %d locks", len(at.Locks))
	}
	r.crash(Options{Medium: 7, Epoch: 2})
	if got, err := r.Attach(ClientOptions{}).Attr(a.Ino); err != nil || got.Size != 9000 {
		t.Errorf("the file is %+v, %v", got, err)
	}
}

func sampleRecoveries() storedRecoveries {
	return storedRecoveries{medium: 7, epoch: 300, list: []storedRecovery{
		{id: 1 << 63, token: 99, lease: true, owner: "user a", place: "hére"}, {id: 2, diverged: true, conflicts: []uint64{0, 300}},
	}}
}

func TestGoldenRecoveries(t *testing.T) {
	want := sampleRecoveries()
	first, err := os.ReadFile("testdata/v1.recoveries")
	no(t, err)
	if got, err := decodeRecoveries(first); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v", got, err)
	}
	want.list[1].remote, want.snapshot = true, 5
	golden(t, "v2.recoveries", want.encode())
	if got, err := decodeRecoveries(want.encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v", got, err)
	}
}

func TestGoldenExclusiveSession(t *testing.T) {
	crashed := storedRecoveries{medium: 7, epoch: 300, list: []storedRecovery{{id: 2, token: 99, lease: true, exclusive: true}}}
	parked := storedSessions{medium: 7, epoch: 300, list: []storedSession{{id: 2, lease: true, exclusive: true}}}
	both, err := os.ReadFile("testdata/v1.exclusive")
	no(t, err)
	first, same := bytes.CutSuffix(both, parked.encode())
	if got, err := decodeRecoveries(first); !same || err != nil || !reflect.DeepEqual(got, crashed) {
		t.Errorf("read %+v, %v; the parked session is as before: %v", got, err, same)
	}
}

func FuzzRecoveries(f *testing.F) {
	sample := sampleRecoveries()
	f.Add(sample.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecoveries(b)
		if err != nil {
			return
		}
		if again, err := decodeRecoveries(r.encode()); err != nil || !reflect.DeepEqual(again, r) {
			t.Errorf("%+v is read back as %+v, %v", r, again, err)
		}
	})
}
