package fs

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A session can outlive a crash of the primary, or of its mount's server. The mount keeps a journal of its
// changes since its last Checkpoint, and replays it: Recover, Replay, Recovered. The right to do so is a
// token, which a checkpoint returns and the index stores. Another client revokes it durably before it changes
// or locks anything (F10): immediately if the session has the lease, since its kernel caches everything, and
// else only if it has crashed and is late. conflicts.go has the rest.

const (
	// totalGrace is the limit for all steps and attempts of a recovery together. The session ends then.
	totalGrace = MaxPause
	// recoveryPoll is the polling interval of a client that waits for a recovery.
	recoveryPoll = 10 * time.Millisecond
	// maxCheckpointLocks bounds the locks of a session that can be recovered.
	maxCheckpointLocks = 4096
	// maxOwnerRecoveries bounds the recoverable sessions of one owner.
	maxOwnerRecoveries = 2 * maxOwnerParked
)

// errRevoked says that a journal cannot be replayed.
var errRevoked = fmt.Errorf("another client has changed or locked files around the crash: %w", ErrNoSession)

// recoveries are the sessions that the index has in keyRecovery.
type recoveries struct {
	replaying sync.Mutex // replaying is held while a request is replayed, and while a token is revoked.
	conflicts sync.Mutex // conflicts guards the maps of every session's writer.

	mu       sync.Mutex // mu is held while the record is changed and stored.
	list     []*Client
	snapshot uint64 // snapshot is the number of the version that is being made, or 0.
}

// recoverable holds a session's crash recovery state.
type recoverable struct {
	writer
	journal    bool          // journal is SessionOptions.Journal.
	token      atomic.Uint64 // token changes under recoveries.mu, and is 0 only once the index says so.
	asked      atomic.Bool   // The mount has asked for a checkpoint.
	disturbed  atomic.Bool   // Another client has changed or locked something since the last checkpoint.
	diverged   atomic.Bool   // Another client has done so at any time.
	marks      atomic.Uint64 // marks counts the requests that were marked as applied.
	holdsAll   atomic.Bool   // The primary has crashed, so the session's holds and locks are unknown.
	remote     atomic.Bool   // The mount was connected through a relay at its last checkpoint.
	crashed    atomic.Int64  // crashed is the time of the crash or the last replay (Unix nanoseconds), or 0.
	lostAt     atomic.Int64  // lostAt is the time of the first crash since the last recovery.
	silence    atomic.Int64  // silence is the duration that NoteSilence recorded.
	heard      atomic.Int64  // heard is the time that NoteHeard recorded.
	replay     atomic.Pointer[replay]
	disconnect func() // disconnect is guarded by recoveries.mu, and nil while the session is not served.
}

// replay is a recovery under way.
type replay struct {
	token    uint64            // token identifies the mount's checkpoint.
	applied  map[uint64]uint64 // applied maps the requests that the index has to the inodes that they returned.
	appended map[uint64]bool   // appended holds the requests whose appends are already in the files.
	caughtUp atomic.Bool       // All answered requests have been replayed.
	locks    lockTable         // locks will become the session's locks.
	ino      uint64            // ino numbers the inode that the current request creates; 0 allocates a new number.
}

// InodeLock is a lock and its file.
type InodeLock struct {
	Ino uint64 `json:"ino"`
	Lock
}

// Checkpoint is what a mount needs for Recover, besides its later changes.
type Checkpoint struct {
	Session uint64      `json:"session"`         // Session is 0 if the session cannot be recovered.
	Token   uint64      `json:"token,omitempty"` // Token is 0 for the lease holder while other clients are active.
	Locks   []InodeLock `json:"locks,omitempty"`
}

// ReadOnly reports whether nothing can change in the file system, as in a version.
func (f *FS) ReadOnly() bool { return f.opts.ReadOnly }

// For returns the client for one request of its kernel, whose number must be unique. If the request changes
// names or attributes, Applied reports after a crash whether it took effect.
func (c *Client) For(request uint64) *Client {
	if c.session == nil || !c.session.journal {
		return c
	}
	return &Client{id: c.id, session: c.session, f: c.f, o: c.o, holds: c.holds, changing: c.changing, request: request}
}

// begin is FS.begin for a change by this client. The caller calls end afterwards.
func (c *Client) begin() error { return c.beginOn() }

func (c *Client) end() {
	c.f.end()
	c.changing.Add(-1)
}

// announce notifies all other sessions of a change. The caller decrements c.changing once the change is made
// and reported. The trash is exempt, because it only follows the changes of others.
func (c *Client) announce() error {
	if c != c.f.trash.c && c.excluded() {
		return ErrExclusive
	}
	c.changing.Add(1)
	if c == c.f.trash.c || c.replaying() != nil {
		return nil
	}
	c.awaitUnreachableCaches()
	err := c.disturbOthers(true)
	if err != nil {
		c.changing.Add(-1)
	}
	return err
}

func (c *Client) disturbOthers(patient bool) error {
	for _, o := range c.f.clients.all() {
		if o.session == nil || o.id == c.id {
			continue
		}
		if err := o.disturb(c, patient); err != nil {
			return err
		}
	}
	return nil
}

// disturb notifies a session that another client is about to change or lock something.
func (c *Client) disturb(by *Client, patient bool) error {
	s, shares := c.session, c.sharesJournal()
	if patient && !(shares && c.Intact()) {
		if err := c.awaitRecovery(); err != nil {
			return err
		}
	}
	if !shares {
		return c.revoke()
	}
	s.noteDisturbed()
	// Replays may run in any order, but a new change must not precede a replay.
	p := by.replaying()
	lostChanges := !c.Intact() && s.crashed.Load() != 0
	precedesReplay := func() bool { return p == nil || p.caughtUp.Load() && !c.hasReplayed() }
	if lostChanges && precedesReplay() {
		return c.revoke()
	}
	return c.join()
}

func (s *recoverable) noteDisturbed() {
	if !s.disturbed.Load() {
		s.diverged.Store(true)
		s.disturbed.Store(true)
	}
}

// awaitCrashed revokes the tokens of the crashed sessions that do not come back in time, for a client
// that wants a lock or the lease: they may have locks that the table lacks.
func (c *Client) awaitCrashed() error {
	for _, o := range c.f.clients.all() {
		crashed := o.session != nil && o.session.crashed.Load() != 0
		if !crashed || o.Intact() && !o.HasLease() {
			continue
		}
		if err := o.awaitRecovery(); err != nil {
			return err
		}
		if o.session.crashed.Load() != 0 {
			if err := o.revoke(); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitRecovery returns nil when the session is not in its grace period.
func (c *Client) awaitRecovery() error {
	for c.inGrace() {
		if err := c.f.pollRecoveries(); err != nil {
			return err
		}
	}
	return nil
}

// pollRecoveries is one step of a wait for crashed sessions. It fails if they cannot come back to this opening, so
// that they keep their tokens for the next.
func (f *FS) pollRecoveries() error {
	if f.Leaving() {
		return fmt.Errorf("wait for the recovery of a mount: %w", atoll.ErrClosed)
	}
	if err := f.awaitServing(); err != nil {
		return err
	}
	<-time.After(recoveryPoll)
	return nil
}

// inGrace reports whether a crashed session is in its grace period. Only time in which its mount could have
// reconnected counts.
func (c *Client) inGrace() bool {
	s := c.session
	crashed, grace := s.crashed.Load(), atoll.MountGrace
	if s.replay.Load() != nil || s.remote.Load() && !c.Intact() {
		grace = atoll.LiveMountGrace
	}
	if crashed == 0 || s.token.Load() == 0 {
		return false
	}
	if c.f.Leaving() {
		return true
	}
	now := time.Now()
	served := c.f.sinceOutage(now)
	age := func(since int64) time.Duration { return min(now.Sub(time.Unix(0, since)).Abs(), served) }
	return age(crashed) <= grace && age(s.lostAt.Load()) <= totalGrace
}

// noteAbsentMounts keeps the next opening from waiting long for mounts that this one lost before a time, since their
// machines are the ones at fault.
func (f *FS) noteAbsentMounts(before time.Time) {
	f.shortenGrace(func(c *Client) bool { return c.isAbsent() && c.session.crashed.Load() <= before.UnixNano() })
}

// noteMissingMounts does the same for the mounts that have been paused, or awaited after a crash, since before a time.
func (f *FS) noteMissingMounts(before time.Time) {
	f.locks.mu.Lock()
	paused := slices.DeleteFunc(f.parked(), func(c *Client) bool { return c.session.parked.After(before) })
	f.locks.mu.Unlock()
	missing := func(c *Client) bool {
		if c.session == nil || !c.session.remote.Load() || c.session.heard.Load() > before.UnixNano() {
			return false
		}
		crashed := c.session.crashed.Load()
		return slices.Contains(paused, c) || crashed != 0 && crashed <= before.UnixNano() && !c.Recovering()
	}
	if slices.ContainsFunc(f.clients.all(), missing) && !f.vol.BelowMinimum() {
		f.shortenGrace(missing)
	}
}

// shortenGrace records that the next opening owes some sessions only the short grace period.
func (f *FS) shortenGrace(due func(*Client) bool) {
	r, changed := &f.recoveries, false
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.list {
		if due(c) && c.session.remote.Swap(false) {
			changed = true
		}
	}
	if changed && f.Serves() && f.index.Prepared() {
		_ = f.storeRecoveries(nil) // An error means that the file system has failed.
	}
}

// restoreGrace gives the long grace period back to a remote mount that has returned, before it makes changes. If the
// index cannot be written now, the mount's next checkpoint does that: its readers must not wait.
func (c *Client) restoreGrace() error {
	f, s, r := c.f, c.session, &c.f.recoveries
	r.mu.Lock()
	defer r.mu.Unlock()
	c.NoteHeard(time.Now())
	if s.disconnect == nil || !slices.Contains(r.list, c) || !f.index.Prepared() || f.vol.BelowMinimum() || s.remote.Swap(true) {
		return nil
	}
	return f.storeRecoveries(nil)
}

// isAbsent reports whether this opening has lost the connection of the client's mount, and it has not come back.
func (c *Client) isAbsent() bool {
	return c.session != nil && c.session.crashed.Load() != 0 && c.Intact() && !c.Recovering()
}

// repeating reports whether the client is replaying requests that had an answer.
func (c *Client) repeating() bool { return c.replaying() != nil && !c.hasReplayed() }

func (c *Client) hasReplayed() bool {
	p := c.replaying()
	return p != nil && p.caughtUp.Load()
}

// AwaitReplays is called during a recovery when all requests that had an answer were replayed. It
// returns when that is so for all sessions of which a crash has lost something, or their time is up.
func (c *Client) AwaitReplays() error {
	if c.replaying().caughtUp.Swap(true) {
		return nil
	}
	c.EndWriteLeases()
	for _, o := range c.f.clients.all() {
		for o.session != nil && o.replayDue() {
			if err := c.f.pollRecoveries(); err != nil {
				return err
			}
			c.session.crashed.Store(time.Now().UnixNano())
		}
	}
	return nil
}

// AwaitOtherReplays is called before a mount reads. A replay passes through older states of its files, and may be
// repeated after this mount has resumed or recovered.
func (c *Client) AwaitOtherReplays() error {
	for c.OtherReplayDue() {
		if err := c.f.pollRecoveries(); err != nil {
			return err
		}
	}
	return nil
}

// OtherReplayDue reports whether AwaitOtherReplays would wait.
func (c *Client) OtherReplayDue() bool {
	for _, o := range c.f.clients.all() {
		if c.isOtherMount(o) && o.replayDue() {
			return true
		}
	}
	return false
}

// replayDue reports whether a session may yet replay requests that had an answer.
func (c *Client) replayDue() bool { return !c.Intact() && !c.hasReplayed() && c.inGrace() }

// revoke keeps the journal of a session from being replayed, until a later checkpoint.
func (c *Client) revoke() error {
	s, r := c.session, &c.f.recoveries
	if s == nil {
		return nil
	}
	s.noteDisturbed()
	if s.token.Load() == 0 {
		return nil
	}
	r.replaying.Lock()
	r.mu.Lock()
	var err error
	if s.token.Load() != 0 {
		if err = c.f.storeRecoveries(c); err == nil {
			s.token.Store(0)
		}
	}
	r.mu.Unlock()
	r.replaying.Unlock()
	if err == nil && s.crashed.Load() != 0 {
		c.f.dropCrashed(func(o *Client) bool { return o == c && c.needsToken() })
	}
	return err
}

// Recoverable reports whether a checkpoint has given the session a token that still holds.
func (c *Client) Recoverable() bool { return c.session != nil && c.session.token.Load() != 0 }

// needsToken reports whether the session's kernel may have caches or locks.
func (c *Client) needsToken() bool { return c.HasLease() || len(c.Locked()) > 0 }

// Sync is FS.Sync for a program that relies on it.
func (c *Client) Sync(ctx context.Context) error {
	if err := c.awaitOthersWrites(ctx); err != nil {
		return err
	}
	if err := c.announce(); err != nil { // An interrupted replay could undo what this sync has promised.
		return err
	}
	defer c.changing.Add(-1)
	return c.f.Sync(ctx)
}

// Checkpoint makes the session recoverable from a state that includes all completed changes. dirty says
// whether there were any since the last call. informed reports whether the kernel has received all changes
// passed to Notify. Calls must not overlap.
func (c *Client) Checkpoint(ctx context.Context, dirty bool, informed func() bool) (Checkpoint, error) {
	f, s := c.f, c.session
	locks := c.heldLocks(&f.locks)
	switch {
	case !s.journal || !f.opts.ReadOnly && f.opts.Epoch == 0:
		return Checkpoint{}, nil
	case f.opts.ReadOnly:
		return Checkpoint{Session: f.versionID() * bit(len(locks) == 0)}, nil
	case !s.asked.Swap(true) && f.index.LackedSpace(): // A new mount waits for this call, and its readers need no space.
		return Checkpoint{}, ErrNoSpace
	}
	if err := c.beginRound(); err != nil {
		return Checkpoint{}, err
	}
	quiet := !s.disturbed.Swap(false)
	if c.othersChanging() {
		quiet = false
		s.disturbed.Store(true) // The other client's change may last until the next checkpoint has begun.
	}
	undisturbed := func() bool { return quiet && informed() }
	renew := s.token.Load() == 0 && (!c.HasLease() || undisturbed())
	if dirty || renew {
		if err := f.Sync(ctx); err != nil {
			return Checkpoint{}, err
		}
	}
	token, err := c.register(renew)
	if err == nil {
		c.endRound(quiet)
	}
	if len(locks) > maxCheckpointLocks { // This is checked last, because the mount drops its entries in any case.
		return Checkpoint{}, err
	}
	return Checkpoint{Session: c.id, Token: token, Locks: locks}, err
}

// register stores the session in the index and returns its token, which is a new one if renew is set.
func (c *Client) register(renew bool) (token uint64, err error) {
	f, s, r := c.f, c.session, &c.f.recoveries
	if err := f.enter(); err != nil {
		return 0, err
	}
	defer f.exit()
	r.mu.Lock()
	defer r.mu.Unlock()
	listed, remote := slices.Contains(r.list, c), s.disconnect != nil
	moved := remote != s.remote.Load() && f.index.Prepared() // A mount that only reads must not wait for replicas.
	if listed && !renew && !moved {
		return s.token.Load(), nil
	}
	if err := f.index.prepare(); err != nil {
		return 0, err
	}
	if !listed {
		others := slices.DeleteFunc(slices.Clone(r.list), func(o *Client) bool { return o.session.owner != s.owner })
		if s.owner != "" && len(others) >= maxOwnerRecoveries {
			return 0, fmt.Errorf("%d mounts of this user can be recovered already: %w", len(others), atoll.ErrBusy)
		}
		r.list = append(r.list, c)
	}
	s.remote.Store(remote)
	if renew {
		s.token.Store(uint64(time.Now().UnixNano()) ^ f.opts.Epoch<<48 | 1)
		if c.HasLease() && s.disturbed.Load() { // Another client became active and may have missed the token.
			s.token.Store(0)
		}
	}
	return s.token.Load(), f.storeRecoveries(nil)
}

// unregister makes the session unrecoverable.
func (c *Client) unregister() {
	f, s, r := c.f, c.session, &c.f.recoveries
	if s == nil || !s.journal {
		return
	}
	f.users.Add(1) // This avoids enter, which may wait for the medium's lease.
	defer f.exit()
	r.mu.Lock()
	defer r.mu.Unlock()
	if f.closed.Load() {
		return
	}
	i := slices.Index(r.list, c)
	if i >= 0 {
		r.list = slices.Delete(r.list, i, i+1)
		if f.storeRecoveries(nil) != nil { // The file system has failed.
			return
		}
		s.token.Store(0)
	}
	c.forgetJournal()
	if s.marks.Swap(0) > 0 || i >= 0 {
		b := f.index.batch()
		dropMarks(b, c.id)
		_ = b.commit() // An error means that the file system has failed.
	}
}

// NoteSilence records, before Abandon, how long the client's mount has been silent already. That
// counts toward the time for which its locks are kept.
func (c *Client) NoteSilence(d time.Duration) { c.session.silence.Store(int64(d)) }

// Abandon is Close for a client whose mount may come back with its journal. None of the client's calls may be
// running.
func (c *Client) Abandon() {
	s, r := c.session, &c.f.recoveries
	c.Suspend()
	c.f.locks.mu.Lock()
	s.wanted = false
	c.f.locks.mu.Unlock()
	r.mu.Lock()
	listed := slices.Contains(r.list, c)
	s.disconnect = nil
	if listed {
		s.replay.Store(nil)
		s.lostAt.CompareAndSwap(0, time.Now().UnixNano())
		s.crashed.Store(time.Now().UnixNano())
		c.repeatRound()
	}
	r.mu.Unlock()
	if !listed {
		c.Close()
		return
	}
	c.f.dropCrashed(func(o *Client) bool { return o == c && s.token.Load() == 0 && c.needsToken() })
}

// dropCrashed ends the crashed sessions that are due, or the connections over which they are being recovered.
func (f *FS) dropCrashed(due func(*Client) bool) {
	r := &f.recoveries
	for _, c := range f.clients.all() {
		if s := c.session; s == nil || s.crashed.Load() == 0 || !due(c) {
			continue
		}
		r.mu.Lock()
		drop := c.session.replay.Load() == nil && c.session.crashed.Swap(0) != 0
		if disconnect := c.session.disconnect; c.replaying() != nil && disconnect != nil {
			go disconnect()
		}
		r.mu.Unlock()
		if drop {
			c.Close()
		}
	}
}

// Recover starts recovering a session from a checkpoint. The caller passes each later request that changed
// something to Replay, and then calls Recovered. If either fails, call Close or Abandon. ErrBusy means that
// the mount's former connection has yet to end.
func (f *FS) Recover(from Checkpoint, o ClientOptions) (*Client, error) {
	if err := f.enter(); err != nil {
		return nil, err
	}
	defer f.exit()
	p := &replay{token: from.Token, locks: lockTable{files: map[uint64][]heldLock{}, changed: make(chan struct{})}}
	f.abandonParked(from.Session, o.Session.Owner)
	c, err := f.claimCrashed(from.Session, o, p)
	if err != nil {
		return nil, err
	}
	for _, l := range from.Locks {
		p.locks.put(l.Ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l.Lock})
	}
	if c.HasLease() && !c.hasToken(p) {
		c.Close()
		return nil, errRevoked
	}
	if err := c.loadMarks(p); err != nil {
		c.Abandon()
		return nil, err
	}
	return c, nil
}

// abandonParked makes a parked session a crashed one, for a mount that has lost its ticket.
func (f *FS) abandonParked(id uint64, owner string) {
	f.locks.mu.Lock()
	c := f.findParked(id, owner)
	if c != nil {
		c.session.parked = time.Time{}
	}
	f.locks.mu.Unlock()
	if c != nil {
		c.Abandon()
	}
}

func (f *FS) claimCrashed(id uint64, o ClientOptions, p *replay) (*Client, error) {
	if f.opts.ReadOnly {
		if id == 0 || id != f.versionID() {
			return nil, ErrNoSession
		}
		c := f.Attach(o)
		c.Suspend()
		p.token = 0
		c.session.replay.Store(p)
		return c, nil
	}
	r := &f.recoveries
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.list, func(c *Client) bool { return c.id == id && c.session.owner == o.Session.Owner })
	if i < 0 {
		return nil, ErrNoSession
	}
	c := r.list[i]
	s := c.session
	if s.crashed.Load() == 0 || s.replay.Load() != nil {
		if s.disconnect != nil {
			go s.disconnect()
		}
		return nil, fmt.Errorf("recover a mount that is still connected: %w", atoll.ErrBusy)
	}
	s.disconnect = o.Session.Disconnect
	s.silence.Store(0)
	s.crashed.Store(time.Now().UnixNano())
	s.replay.Store(p)
	c.o.Demoted, c.o.MaxLocks = nil, o.MaxLocks
	return c, nil
}

func (c *Client) hasToken(p *replay) bool { return p.token != 0 && p.token == c.session.token.Load() }

// replaying returns the recovery that is under way, or nil.
func (c *Client) replaying() *replay {
	if c.session == nil {
		return nil
	}
	return c.session.replay.Load()
}

// Recovering reports whether the client's calls are part of its recovery.
func (c *Client) Recovering() bool { return c.replaying() != nil }

// Diverged reports whether the session's kernel may be wrong about where a file ends.
func (c *Client) Diverged() bool { return c.session.diverged.Load() }

// Intact reports whether the file system has lost nothing of a crashed session: only its mount's
// server or its connection has failed.
func (c *Client) Intact() bool { return !c.session.holdsAll.Load() }

// Applied reports whether the index has the change of a request (see For) or its MarkDone, during a
// recovery, and with which result.
func (c *Client) Applied(request uint64) (result uint64, ok bool) {
	result, ok = c.replaying().applied[request]
	return result, ok
}

// Appended is Applied for an append.
func (c *Client) Appended(request uint64) bool { return c.replaying().appended[request] }

// Replay calls fn, which repeats a change with this client, unless another client has come between.
// If the change has made an inode before, ino is its number.
func (c *Client) Replay(ino uint64, fn func()) error {
	p, r := c.replaying(), &c.f.recoveries
	if !c.hasToken(p) {
		return errRevoked
	}
	c.changing.Add(1)
	defer c.changing.Add(-1)
	if err := c.disturbOthers(false); err != nil { // Two sessions that waited for each other would both lose.
		return err
	}
	r.replaying.Lock()
	defer r.replaying.Unlock()
	if !c.hasToken(p) {
		return errRevoked
	}
	c.session.crashed.Store(time.Now().UnixNano())
	p.ino = ino
	fn()
	return nil
}

// numberFor returns the number of an inode that a client makes.
func (c *Client) numberFor(b *batch) (uint64, error) {
	p := c.replaying()
	if p == nil || p.ino == 0 {
		return c.f.newIno(b), nil
	}
	in, err := c.f.get(p.ino)
	if err == nil {
		c.f.put(in)
	}
	if err != ErrStale || p.ino >= c.f.first {
		return 0, fmt.Errorf("inode %d cannot be made again (%v): %w", p.ino, err, atoll.ErrConflict)
	}
	return p.ino, nil
}

// madeBefore returns the inode that the client's request has made or linked before a crash.
func (c *Client) madeBefore() (ino uint64, ok bool) {
	if p := c.replaying(); p != nil {
		ino, ok = p.applied[c.request]
	}
	return ino, ok
}

// Recovered makes what was replayed durable, and is then like Resume. holds are all inodes that the kernel
// holds, and how often. The caller invalidates the kernel's cache of them, and calls CaughtUp.
func (c *Client) Recovered(ctx context.Context, holds map[uint64]uint64, o ClientOptions, recall func()) error {
	f, s, p := c.f, c.session, c.replaying()
	if err := c.AwaitReplays(); err != nil { // Otherwise the mount's programs could read data that they have seen replaced.
		return err
	}
	if err := f.Sync(ctx); err != nil {
		return err
	}
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if err := c.checkLocks(p, o.MaxLocks); err != nil {
		return err
	}
	if err := c.adopt(p, o, recall); err != nil {
		return err
	}
	if err := c.restoreGrace(); err != nil {
		return err
	}
	before := c.sortedHolds()
	for ino, n := range holds {
		shard := &c.holds[ino%64]
		shard.Lock()
		shard.m[ino] = n
		shard.Unlock()
	}
	s.crashed.Store(0)
	s.lostAt.Store(0)
	s.replay.Store(nil)
	for _, h := range before {
		if holds[h.ino] == 0 {
			c.Forget(h.ino, h.count)
		}
	}
	return c.releaseUnknown()
}

// checkLocks refuses the locks of a client that is not trusted, if it could not have taken them.
func (c *Client) checkLocks(p *replay, maxLocks int) error {
	if maxLocks == 0 {
		return nil
	}
	locks := c.heldLocks(&p.locks)
	if len(locks) > 2*maxLocks { // See lockTable.allows for the factor.
		return fmt.Errorf("it has %d locks: %w", len(locks), ErrNoSession)
	}
	for _, l := range locks {
		a, err := c.attr(l.Ino)
		if err != nil && err != ErrStale {
			return err
		}
		if a.Mode&typeMask != modeReg || l.From < 0 || l.To < l.From || l.Kind > WriteLock {
			return fmt.Errorf("its lock on inode %d is not valid: %w", l.Ino, ErrNoSession)
		}
	}
	return nil
}

// adopt gives a recovered session its locks and callbacks.
func (c *Client) adopt(p *replay, o ClientOptions, recall func()) error {
	f, s, t := c.f, c.session, &c.f.locks
	f.recoveries.replaying.Lock()
	defer f.recoveries.replaying.Unlock()
	locks := c.heldLocks(&p.locks)
	if (c.HasLease() || len(locks) > 0) && !c.hasToken(p) {
		return errRevoked
	}
	if c.Intact() { // The lock table already has the locks.
		locks = nil
	}
	t.mu.Lock()
	if f.closing.Load() { // The session would not be asked to pause.
		t.mu.Unlock()
		return fmt.Errorf("recover a mount: %w", atoll.ErrClosed)
	}
	for _, l := range locks {
		t.put(l.Ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l.Lock})
	}
	s.place, s.pause, s.next = o.Session.Place, o.Session.Pause, o.Lock
	t.mu.Unlock()
	c.o.Demoted, c.o.MaxLocks = o.Demoted, o.MaxLocks
	c.KeepAtime(o.KeepAtime)
	s.recall.Store(&recall)
	s.mu.Lock()
	s.notify, s.missed = o.Notify, map[Change]struct{}{}
	s.mu.Unlock()
	return nil
}

// releaseUnknown deletes the inodes without a name that were kept because a crashed session's kernel
// might hold them.
func (c *Client) releaseUnknown() error {
	f := c.f
	if c.session == nil || !c.session.holdsAll.Swap(false) {
		return nil
	}
	f.users.Add(1)
	defer f.exit()
	if f.closed.Load() {
		return nil
	}
	return f.eachOrphan(func(ino uint64) error {
		f.released(ino)
		return nil
	})
}

// heldLocks returns the client's locks in a table.
func (c *Client) heldLocks(t *lockTable) (locks []InodeLock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, list := range t.files {
		for _, h := range list {
			if h.Client == c {
				locks = append(locks, InodeLock{ino, h.Lock})
			}
		}
	}
	return locks
}

// unlockFile is Client.Unlock during a replay.
func (p *replay) unlockFile(ino, file uint64) {
	for _, h := range p.locks.files[ino] {
		if h.File == file {
			h.Kind = Unlock
			p.locks.put(ino, h)
		}
	}
}
