package fs

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Close stores the parked sessions as its last change to the index, for the next opening only: after
// any other, by a crashed server or by a release that ignores them, they describe a past state.

const (
	sessionsMagic   = "atollmnt"
	sessionsVersion = 1
	// maxSessionsBytes bounds the sessions in the record. A held inode takes about two bytes.
	maxSessionsBytes = 16 << 20
	// maxFailedOpens bounds the epochs between two openings of which Options.KeptSince says nothing. A head that was rebuilt skips more.
	maxFailedOpens = 1000
)

// witnessKey returns the key of an allocator reservation of zero pages. Every release deletes it when it
// opens the file system, so its presence proves that no later epoch got that far.
func witnessKey() []byte {
	k := key1(keyHeld, 0)
	return k.one()
}

// follows reports whether this is the first opening of the working state after that of an epoch.
func (f *FS) follows(medium, epoch uint64) bool {
	since := f.opts.Epoch - epoch
	sameHead := since <= maxFailedOpens || f.opts.KeptSince != 0 && f.opts.KeptSince <= epoch+maxFailedOpens && epoch < f.opts.Epoch
	afterFailedOpens := f.unopened && since > 1 && sameHead
	consecutive := since == 1 || afterFailedOpens
	return !f.opts.Restored && medium == f.opts.Medium && consecutive
}

// Parked sessions: "atollmnt", then unsigned varints. A list or a text begins with its length.
//
//	version (1), medium, epoch in which it was written
//	list of inodes without a name that may still get one (O_TMPFILE)
//	list of sessions:
//	  number, flags (1 has the lease, 2 has had company, 4 is exclusive),
//	  when it was parked (Unix seconds), owner (text), place (text)
//	  list of held inodes: distance from the one before, count
//	  list of locks, and a second such list, which is ignored:
//	    inode, session, owner, open file, first byte, last byte, kind (0 none, 1 read,
//	    2 write), 1 for flock, process
//	  list of changes that its kernel has missed: inode, 1 for data, directory, name (text), child
type storedSessions struct {
	medium, epoch uint64
	temps         []uint64
	list          []storedSession
}

type storedSession struct {
	id             uint64
	lease, shared  bool
	parked         int64
	owner, place   string
	holds          []storedHold // holds is ordered by inode.
	locks, unlocks []storedLock
	missed         []Change
	exclusive      bool
}

type storedHold struct{ ino, count uint64 }

type storedLock struct {
	ino, client uint64
	Lock
}

func bit(on bool) uint64 {
	if on {
		return 1
	}
	return 0
}

func (r *storedSessions) encode() []byte {
	b := []byte(sessionsMagic)
	put := func(numbers ...uint64) { b = appendVarints(b, numbers...) }
	text := func(s string) { b = append(binary.AppendUvarint(b, uint64(len(s))), s...) }
	put(sessionsVersion, r.medium, r.epoch, uint64(len(r.temps)))
	put(r.temps...)
	put(uint64(len(r.list)))
	for _, s := range r.list {
		put(s.id, bit(s.lease)|bit(s.shared)<<1|bit(s.exclusive)<<2, uint64(s.parked))
		text(s.owner)
		text(s.place)
		put(uint64(len(s.holds)))
		last := uint64(0)
		for _, h := range s.holds {
			put(h.ino-last, h.count)
			last = h.ino
		}
		for _, list := range [][]storedLock{s.locks, s.unlocks} {
			put(uint64(len(list)))
			for _, l := range list {
				put(l.ino, l.client, l.Owner, l.File, uint64(l.From), uint64(l.To), uint64(l.Kind), bit(l.Flock), uint64(l.PID))
			}
		}
		put(uint64(len(s.missed)))
		for _, ch := range s.missed {
			put(ch.Ino, bit(ch.Data), ch.Parent)
			text(ch.Name)
			put(ch.Child)
		}
	}
	return b
}

// varints decodes a sequence of numbers. After the first invalid one it returns zeros.
type varints struct {
	rest []byte
	bad  bool
}

func (v *varints) atMost(limit uint64) uint64 {
	n, size := binary.Uvarint(v.rest)
	v.bad = v.bad || size <= 0 || n > limit
	if v.bad {
		return 0
	}
	v.rest = v.rest[size:]
	return n
}

func (v *varints) number() uint64 { return v.atMost(math.MaxUint64) }
func (v *varints) int64() int64   { return int64(v.atMost(math.MaxInt64)) }

func (v *varints) text() string {
	n := v.atMost(uint64(len(v.rest)))
	v.bad = v.bad || n > uint64(len(v.rest))
	if v.bad {
		return ""
	}
	s := string(v.rest[:n])
	v.rest = v.rest[n:]
	return s
}

func readList[T any](v *varints, item func() T) (list []T) {
	for n := v.atMost(uint64(len(v.rest))); n > 0 && !v.bad; n-- {
		list = append(list, item())
	}
	return list
}

func (v *varints) lock() storedLock {
	return storedLock{v.number(), v.number(), Lock{
		Owner: v.number(), File: v.number(), From: v.int64(), To: v.int64(),
		Kind: LockKind(v.atMost(uint64(WriteLock))), Flock: v.atMost(1) == 1, PID: uint32(v.atMost(math.MaxUint32)),
	}}
}

func (v *varints) session() storedSession {
	id, flags, last := v.number(), v.atMost(7), uint64(0)
	return storedSession{
		id: id, lease: flags&1 != 0, shared: flags&2 != 0, exclusive: flags&4 != 0,
		parked: v.int64(), owner: v.text(), place: v.text(),
		holds: readList(v, func() storedHold {
			last += v.number()
			return storedHold{last, v.number()}
		}),
		locks: readList(v, v.lock), unlocks: readList(v, v.lock),
		missed: readList(v, func() Change {
			return Change{Ino: v.number(), Data: v.atMost(1) == 1, Parent: v.number(), Name: v.text(), Child: v.number()}
		}),
	}
}

func decodeSessions(b []byte) (storedSessions, error) {
	if len(b) < len(sessionsMagic) || string(b[:len(sessionsMagic)]) != sessionsMagic {
		return storedSessions{}, fmt.Errorf("sessions of mounts: wrong magic: %w", atoll.ErrCorrupt)
	}
	v := &varints{rest: b[len(sessionsMagic):]}
	if version := v.number(); version != sessionsVersion {
		return storedSessions{}, fmt.Errorf("sessions of mounts in format %d: %w", version, atoll.ErrVersion)
	}
	r := storedSessions{medium: v.number(), epoch: v.number(), temps: readList(v, v.number), list: readList(v, v.session)}
	if v.bad || len(v.rest) > 0 {
		return storedSessions{}, fmt.Errorf("sessions of mounts: %w", atoll.ErrCorrupt)
	}
	return r, nil
}

// snapshotSessions describes the parked sessions. No operation runs.
func (f *FS) snapshotSessions() storedSessions {
	t := &f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	r := storedSessions{medium: f.opts.Medium, epoch: f.opts.Epoch}
	parked := slices.DeleteFunc(f.parked(), func(c *Client) bool { return c.session.overflow.Load() })
	locks := map[*Client][]storedLock{}
	for ino, list := range t.files {
		for _, h := range list {
			locks[h.Client] = append(locks[h.Client], storedLock{ino, h.Client.id, h.Lock})
		}
	}
	for _, c := range parked {
		s := c.session
		stored := storedSession{
			id: c.id, lease: c.HasLease(), shared: c.Shared(), parked: s.parked.Unix(), owner: s.owner, place: s.place,
			holds: c.sortedHolds(), locks: locks[c], exclusive: s.exclusive,
		}
		s.missedMu.Lock()
		stored.missed = slices.Collect(maps.Keys(s.missed))
		s.missedMu.Unlock()
		r.list = append(r.list, stored)
	}
	return r
}

// snapshotWithin gives up sessions until the others fit into a size: those of users first, and
// large ones before small ones.
func (f *FS) snapshotWithin(size int) storedSessions {
	for {
		r := f.snapshotSessions()
		if len(r.list) == 0 || len(r.encode()) <= size {
			return r
		}
		worst := slices.MaxFunc(r.list, func(a, b storedSession) int {
			return cmp.Or(cmp.Compare(bit(a.owner != ""), bit(b.owner != "")), cmp.Compare(len(a.holds), len(b.holds)))
		})
		f.evict(func(c *Client) bool { return c.id == worst.id })
	}
}

func (c *Client) sortedHolds() (list []storedHold) {
	for i := range c.holds {
		s := &c.holds[i]
		s.Lock()
		for ino, n := range s.m {
			list = append(list, storedHold{ino, n})
		}
		s.Unlock()
	}
	slices.SortFunc(list, func(a, b storedHold) int { return cmp.Compare(a.ino, b.ino) })
	return list
}

// saveSessions stores the parked sessions, if there is space. All else is in the index already.
func (f *FS) saveSessions() error {
	r := f.snapshotWithin(maxSessionsBytes)
	if len(r.list) == 0 || r.epoch == 0 {
		return nil
	}
	err := f.eachOrphan(func(ino uint64) error {
		in, err := f.get(ino)
		if err != nil {
			return err
		}
		in.mu.Lock()
		defer f.release(in)
		if in.temp {
			r.temps = append(r.temps, ino)
		}
		return nil
	})
	if err == nil {
		err = f.index.prepare()
	}
	if err != nil {
		f.log.Warn("sessions of paused mounts not stored; their open files will return errors", "err", err)
		return nil
	}
	b := f.index.batch()
	b.set([]byte{keySessions}, r.encode())
	b.set(witnessKey(), count(0))
	if err := b.commit(); err != nil {
		return err
	}
	return f.index.sync()
}

// missedInVersion returns the changes that a session has missed, if this version is the state in which
// it was parked. That is so when a mirror is demoted, whose mounts then go on read-only.
func (f *FS) missedInVersion(id uint64, owner string) ([]Change, error) {
	v, err := f.index.get([]byte{keySessions})
	if err != nil && err != ErrNotExist {
		return nil, err
	}
	r, err := decodeSessions(v)
	i := slices.IndexFunc(r.list, func(s storedSession) bool { return s.id == id && s.owner == owner })
	if err != nil || r.medium != f.opts.Medium || i < 0 {
		return nil, ErrNoSession
	}
	return r.list[i].missed, nil
}

// loadSessions parks the sessions that remain from when the file system was last open, and returns the inodes that may
// still get a name. It removes the record, so that no later version has it.
func (f *FS) loadSessions() (temps []uint64, err error) {
	v, err := f.index.get([]byte{keySessions})
	if err == ErrNotExist {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	b := f.index.batch()
	b.delete([]byte{keySessions})
	if err := b.commit(); err != nil {
		return nil, err
	}
	r, err := decodeSessions(v)
	if err != nil {
		f.log.Warn("sessions of paused mounts not read; their open files will return errors", "err", err)
	}
	if err != nil || !f.follows(r.medium, r.epoch) {
		return nil, nil
	}
	if err := f.index.sync(); err != nil { // Otherwise a crash could bring the record back after data has changed.
		return nil, err
	}
	for _, stored := range r.list {
		f.restoreSession(stored)
	}
	f.expireSessions(time.Now())
	return r.temps, nil
}

func (f *FS) restoreSession(stored storedSession) {
	c := f.Attach(ClientOptions{Hold: true, Session: &SessionOptions{Owner: stored.owner, Place: stored.place, Exclusive: stored.exclusive, Journal: true}})
	c.id, c.session.parked = stored.id, time.Unix(stored.parked, 0)
	if stored.shared {
		c.shared.Store(true)
		c.session.diverged.Store(true)
	}
	if stored.lease {
		f.inheritGrants()
		f.clients.lessee.Store(c)
	} else {
		f.inheritLeases(c.id)
	}
	for _, h := range stored.holds {
		c.holds[h.ino%64].m[h.ino] = h.count
	}
	for _, l := range stored.locks {
		f.locks.files[l.ino] = append(f.locks.files[l.ino], heldLock{LockHolder{c, l.Owner, l.Flock}, l.Lock})
	}
	for _, ch := range stored.missed {
		c.session.missed[ch] = struct{}{}
	}
}

// keepOrphan brings an inode without a name back into memory, for a session or the reaper.
func (f *FS) keepOrphan(ino uint64, temp bool) error {
	in, err := f.get(ino) // The inode stays pinned, as after a call of bare.
	if err != nil {
		return err
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.orphan, in.temp, in.rec.nlink, in.told = true, temp, 0, counted{}
	return nil
}
