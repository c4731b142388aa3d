package fs

import (
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// reopened opens one file system again and again.
type reopened struct {
	*FS
	t *testing.T
	v *fstest.Volume
}

func newReopened(t *testing.T) *reopened {
	r := &reopened{t: t, v: fstest.New(t, mediumtest.NewCluster(t, 3))}
	r.open(Options{Medium: 7, Epoch: 1})
	t.Cleanup(func() {
		no(t, r.Close(context.Background()))
		r.v.Close()
	})
	return r
}

func (r *reopened) open(o Options) {
	var err error
	r.FS, err = Open(r.t.Context(), r.v.Volume, o)
	no(r.t, err)
}

func (r *reopened) reopen(o Options) {
	no(r.t, r.Close(r.t.Context()))
	r.open(o)
}

// openAsRelease does to the closed file system what a release does that knows no sessions.
func (r *reopened) openAsRelease() {
	f := &FS{vol: r.v.Volume, opts: Options{Memory: NewMemory(32 << 20)}}
	defer f.opts.Memory.Close()
	f.opts.defaults()
	f.takeMemory()
	defer f.giveMemory()
	var err error
	f.index, err = openIndex(r.t.Context(), f.vol, f.opts, f.table)
	no(r.t, err)
	f.claim = f.vol.NewClaim()
	defer f.dropClaim()
	f.room.init(f)
	no(r.t, errors.Join(f.room.recover(), f.index.sync(), f.index.Close(r.t.Context())))
}

// stored returns ErrNotExist for an inode that the index does not keep.
func (r *reopened) stored(ino uint64) error {
	no(r.t, r.reapAll())
	k := key1(keyInode, ino)
	_, err := r.index.get(k.one())
	return err
}

func mountOptions() ClientOptions {
	return ClientOptions{Hold: true, Session: &SessionOptions{}, Notify: func(Change) {}, Lock: func(uint64, LockHolder, Lock) error { return nil }}
}

func park(t *testing.T, c *Client) uint64 {
	t.Helper()
	c.Suspend()
	id, err := c.Park(nil)
	no(t, err)
	return id
}

var wholeFile = Lock{To: math.MaxInt64, Kind: WriteLock}

func TestSessionOutlivesClose(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	c := r.Attach(o)
	a, err := c.Make(Root, "a", Make{})
	no(t, err)
	temp, err := c.Temp(Root, Make{})
	no(t, err)
	no(t, errors.Join(c.Write(t.Context(), a.Ino, make([]byte, 9000), 0, false), c.Fsync(t.Context(), a.Ino), c.Unlink(Root, "a")))
	no(t, c.Lock(t.Context(), a.Ino, wholeFile, nil))
	id := park(t, c)
	r.reopen(Options{Medium: 7, Epoch: 2})
	r.reopen(Options{Medium: 7, Epoch: 5}) // An unused primary passes the session on, even across failed opens.

	if err := r.Attach(ClientOptions{}).Lock(t.Context(), a.Ino, wholeFile, nil); err != ErrLocked {
		t.Errorf("the lock of a parked session: %v", err)
	}
	if _, _, err := r.Resume(id, ClientOptions{Session: &SessionOptions{Owner: "another"}}, nil); err != ErrNoSession {
		t.Errorf("resumed by another owner: %v", err)
	}
	c, _, err = r.Resume(id, o, nil)
	no(t, err)
	if _, _, err := r.Resume(id, o, nil); err != ErrNoSession {
		t.Errorf("resumed twice: %v", err)
	}
	if got, err := c.Attr(a.Ino); err != nil || got.Nlink != 0 || got.Size != 9000 {
		t.Errorf("the unlinked file is %+v, %v", got, err)
	}
	if _, err := c.Link(a.Ino, Root, "a"); err != ErrNotExist {
		t.Errorf("the unlinked file gets a name: %v", err)
	}
	_, err = c.Link(temp.Ino, Root, "temp")
	no(t, errors.Join(err, r.Check(t.Context())))
	c.Forget(a.Ino, 1)
	if err := r.stored(a.Ino); err != ErrNotExist {
		t.Errorf("the unlinked file after its last user: %v", err)
	}
	no(t, r.Check(t.Context()))
}

func TestSessionOfAnotherState(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	for what, next := range map[string]func(){
		"a primary in between": func() { no(t, r.Close(t.Context())); r.openAsRelease(); r.open(Options{Medium: 7, Epoch: 3}) },
		"a rebuilt head":       func() { r.reopen(Options{Medium: 7, Epoch: 1025}) },
		"a head rebuilt again": func() { r.reopen(Options{Medium: 7, Epoch: 5000, KeptSince: 1026}) },
		"a clone":              func() { r.reopen(Options{Medium: 8, Epoch: 2}) },
		"a restore":            func() { r.reopen(Options{Medium: 7, Epoch: 2, Restored: true}) },
		"a crash":              func() { r.Abort(); r.open(Options{Medium: 7, Epoch: 2}) },
		"a long time":          func() { r.expireSessions(time.Now().Add(3 * MaxPause)) },
	} {
		r.reopen(Options{Medium: 7, Epoch: 1})
		c := r.Attach(o)
		temp, err := c.Temp(Root, Make{})
		no(t, errors.Join(err, r.Sync(t.Context())))
		id := park(t, c)
		next()
		if _, _, err := r.Resume(id, o, nil); err != ErrNoSession {
			t.Errorf("resumed after %s: %v", what, err)
		}
		if err := r.stored(temp.Ino); err != ErrNotExist {
			t.Errorf("its file without a name after %s: %v", what, err)
		}
	}
}

// Each attempt to open a file system takes an epoch, and waiting mounts make several attempts a second.
func TestSessionOutlastsManyFailedOpenings(t *testing.T) {
	r, o := newReopened(t), journalOptions()
	c := r.Attach(o)
	checkpoint(t, c)
	c.Suspend()
	id, _, err := c.ParkRecoverable(nil)
	no(t, err)
	r.reopen(Options{Medium: 7, Epoch: 1_000_000, KeptSince: 1})
	if _, _, err := r.Resume(id, o, nil); err != nil {
		t.Error(err)
	}
}

// The time in which a file system was closed does not count against a session without the lease.
func TestSessionOutlastsOutage(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	for outage, want := range map[time.Duration]error{time.Hour: nil, 2 * MaxOutage: ErrNoSession} {
		c := r.Attach(o)
		id := park(t, c)
		r.locks.mu.Lock()
		c.session.parked = time.Now().Add(-outage)
		r.locks.mu.Unlock()
		r.reopen(Options{Medium: 7, Epoch: r.opts.Epoch + 1})
		if _, _, err := r.Resume(id, o, nil); err != want {
			t.Errorf("after %v: %v, want %v", outage, err, want)
		}
	}
}

// A parked session keeps the lease, and learns of the changes that it has missed.
func TestParkedLease(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	c, other := r.Attach(o), r.Attach(ClientOptions{})
	c.Lease(func() {})
	a, err := c.Make(Root, "a", Make{})
	no(t, err)
	id := park(t, c)
	no(t, errors.Join(other.Write(t.Context(), a.Ino, []byte("1"), 5, false), other.Write(t.Context(), a.Ino, []byte("2"), 9, false)))
	r.reopen(Options{Medium: 7, Epoch: 2})
	c, missed, err := r.Resume(id, o, func() {})
	if err != nil || !slices.Equal(missed, []Change{{Ino: a.Ino, Data: true}}) || !c.HasLease() {
		t.Fatalf("it has missed %+v, %v", missed, err)
	}
	no(t, c.CaughtUp())
}

// A parked session loses its locks after the grace period, and then cannot write under them.
func TestParkedSessionLosesLocks(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	c, other := r.Attach(o), r.Attach(ClientOptions{})
	no(t, c.Lock(t.Context(), Root, wholeFile, nil))
	id := park(t, c)
	r.expireSessions(time.Now().Add(2 * atoll.MountLockGrace)) // The session blocks nobody yet.
	if err := other.Lock(t.Context(), Root, wholeFile, nil); err != ErrLocked {
		t.Fatalf("the lock of a parked session: %v", err)
	}
	r.expireSessions(time.Now().Add(2 * atoll.MountLockGrace))
	no(t, other.Lock(t.Context(), Root, wholeFile, nil))
	if _, _, err := r.Resume(id, o, nil); err != ErrNoSession {
		t.Errorf("resumed without its lock: %v", err)
	}
}

// The time when the file system was closed does not count: nobody could resume then.
func TestGraceBeginsAtOpen(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	c := r.Attach(o)
	c.Lease(func() {})
	no(t, c.Lock(t.Context(), Root, wholeFile, nil))
	id := park(t, c)
	r.locks.mu.Lock()
	c.session.parked = time.Now().Add(-2 * atoll.MountLockGrace)
	r.locks.mu.Unlock()
	r.reopen(Options{Medium: 7, Epoch: 2})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	other := r.Attach(o)
	if other.Lease(func() {}) || other.Lock(ended, Root, wholeFile, nil) == nil {
		t.Error("a new mount has the lease or the lock")
	}
	r.expireSessions(r.opened.Add(atoll.MountLockGrace))
	_, _, err := r.Resume(id, o, nil)
	no(t, err)
}

// A user's sessions are limited, and do not count against an administrator's.
func TestUserSessionsAreLimited(t *testing.T) {
	r, o := newReopened(t), mountOptions()
	user := o
	user.Session = &SessionOptions{Owner: "user a"}
	for i := range maxOwnerParked + 1 {
		c := r.Attach(user)
		c.Suspend()
		if _, err := c.Park(nil); (err == nil) != (i < maxOwnerParked) {
			t.Fatalf("session %d: %v", i, err)
		}
	}
	id := park(t, r.Attach(o))
	if kept := r.snapshotWithin(45).list; len(kept) != 1 || kept[0].id != id {
		t.Errorf("kept %+v", kept)
	}
}

func sampleSessions() storedSessions {
	lock := storedLock{9, 1 << 63, Lock{Owner: 3, File: 4, From: 5, To: math.MaxInt64, Kind: WriteLock, Flock: true, PID: 6}}
	return storedSessions{medium: 7, epoch: 300, temps: []uint64{12}, list: []storedSession{{
		id: 1 << 63, lease: true, parked: 1_700_000_000, owner: "user a", place: "here", holds: []storedHold{{9, 1}, {12, 200}},
		locks: []storedLock{lock}, unlocks: []storedLock{{ino: 9, client: 2}}, missed: []Change{{Ino: 1, Data: true, Parent: 1, Name: "näme", Child: 9}},
	}, {id: 2, shared: true}}}
}

func TestGoldenSessions(t *testing.T) {
	want := sampleSessions()
	golden(t, "v1.sessions", want.encode())
	if got, err := decodeSessions(want.encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v", got, err)
	}
}

func FuzzSessions(f *testing.F) {
	sample := sampleSessions()
	f.Add(sample.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeSessions(b)
		if err != nil {
			return
		}
		if again, err := decodeSessions(r.encode()); err != nil || !reflect.DeepEqual(again, r) {
			t.Errorf("%+v is read back as %+v, %v", r, again, err)
		}
	})
}
