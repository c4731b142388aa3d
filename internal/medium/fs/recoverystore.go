package fs

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	recoveryMagic   = "atollrec"
	recoveryVersion = 2
	// MaxJournal is how many requests a journal may have. The index remembers as many of each session.
	MaxJournal = 1 << 16
	// lostNumbers is how many inode numbers are left out after a crash, because a kernel may know
	// them from batches that were lost. The memtables cannot hold so many inodes.
	lostNumbers = 1 << 22
)

// Sessions that can be recovered: "atollrec", then unsigned varints. A list or a text begins with its
// length. The record holds for the next opening only. The one that a snapshot contains names that snapshot,
// and holds only while the medium has given out no higher number, as a restore does. Version 1 lacks the last
// line and the flag 8.
//
//	version (2), medium, epoch in which it was written
//	list of sessions:
//	  number, token (0 for none), flags (1 has the lease, 2 has seen changes of others,
//	  4 is exclusive, 8 is remote), owner (text), place (text),
//	  list of inodes that it writes through (0 for all)
//	number of the snapshot that is being made (0 for none)
type storedRecoveries struct {
	medium, epoch uint64
	list          []storedRecovery
	snapshot      uint64
}

type storedRecovery struct {
	id, token       uint64
	lease, diverged bool
	owner, place    string
	conflicts       []uint64
	exclusive       bool
	remote          bool
}

// recoveryKey returns the key of the record.
func recoveryKey() []byte { return []byte{keyRecovery, 0} }

func (r *storedRecoveries) encode() []byte {
	b := appendVarints([]byte(recoveryMagic), recoveryVersion, r.medium, r.epoch, uint64(len(r.list)))
	for _, s := range r.list {
		b = appendVarints(b, s.id, s.token, bit(s.lease)|bit(s.diverged)<<1|bit(s.exclusive)<<2|bit(s.remote)<<3)
		b = append(appendVarints(b, uint64(len(s.owner))), s.owner...)
		b = append(appendVarints(b, uint64(len(s.place))), s.place...)
		b = appendVarints(appendVarints(b, uint64(len(s.conflicts))), s.conflicts...)
	}
	return appendVarints(b, r.snapshot)
}

func appendVarints(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func decodeRecoveries(b []byte) (storedRecoveries, error) {
	if len(b) < len(recoveryMagic) || string(b[:len(recoveryMagic)]) != recoveryMagic {
		return storedRecoveries{}, fmt.Errorf("sessions to recover: wrong magic: %w", atoll.ErrCorrupt)
	}
	v := &varints{rest: b[len(recoveryMagic):]}
	version := v.number()
	if version < 1 || version > recoveryVersion {
		return storedRecoveries{}, fmt.Errorf("sessions to recover in format %d: %w", version, atoll.ErrVersion)
	}
	r := storedRecoveries{medium: v.number(), epoch: v.number(), list: readList(v, func() storedRecovery {
		id, token, flags := v.number(), v.number(), v.atMost(15)
		return storedRecovery{id, token, flags&1 != 0, flags&2 != 0, v.text(), v.text(), readList(v, v.number), flags&4 != 0, flags&8 != 0}
	})}
	if version > 1 {
		r.snapshot = v.number()
	}
	if v.bad || len(v.rest) > 0 {
		return storedRecoveries{}, fmt.Errorf("sessions to recover: %w", atoll.ErrCorrupt)
	}
	return r, nil
}

// storeRecoveries writes the record durably, without the token of revoked, which may be nil.
// recoveries.mu is held. An error fails the file system: the index may have a token that is void.
func (f *FS) storeRecoveries(revoked *Client) error {
	f.users.Add(1)
	defer f.exit()
	if f.closed.Load() {
		return atoll.ErrClosed
	}
	r := storedRecoveries{medium: f.opts.Medium, epoch: f.opts.Epoch, snapshot: f.recoveries.snapshot}
	for _, c := range f.recoveries.list {
		s := c.session
		r.list = append(r.list, storedRecovery{
			id: c.id, token: s.token.Load() * bit(c != revoked), lease: c.HasLease(), diverged: s.diverged.Load(),
			owner: s.owner, place: s.mountPoint, conflicts: c.storedConflicts(), exclusive: s.exclusive, remote: s.remote.Load(),
		})
	}
	b := f.index.batch()
	if len(r.list) == 0 {
		b.delete(recoveryKey())
		b.delete(witnessKey())
	} else {
		b.set(recoveryKey(), r.encode())
		b.set(witnessKey(), count(0))
	}
	if err := b.commit(); err != nil {
		return err
	}
	if f.index.WouldWait() { // Readers need not wait: the record becomes durable before the first change does.
		return nil
	}
	err := f.index.sync()
	if err != nil {
		f.index.Fail(err)
	}
	return err
}

// noteSnapshot stores the number of the version that is about to be made, or 0 afterwards. Otherwise that version
// could be restored, and pass for the state that a crash has left.
func (f *FS) noteSnapshot(number uint64) error {
	r := &f.recoveries
	r.mu.Lock()
	defer r.mu.Unlock()
	r.snapshot = number
	if len(r.list) == 0 {
		return nil
	}
	return f.storeRecoveries(nil)
}

// readRecoveries returns the stored record. It is empty if the index has come from a version.
func (f *FS) readRecoveries() (storedRecoveries, error) {
	v, err := f.index.get(recoveryKey())
	if err == ErrNotExist {
		v, err = f.index.get([]byte{keyRecovery})
	}
	if err == ErrNotExist {
		return storedRecoveries{}, nil
	} else if err != nil {
		return storedRecoveries{}, err
	}
	r, err := decodeRecoveries(v)
	if err != nil {
		f.log.Warn("sessions of mounts not read; their open files will return errors", "err", err)
	}
	if r.snapshot == 0 {
		return r, nil
	}
	if !f.follows(r.medium, r.epoch) || f.vol.State().LastNumber > r.snapshot {
		return storedRecoveries{}, nil
	}
	return r, nil
}

// loadRecoveries attaches the sessions that remain from when the file system was last open, as crashed ones unless
// loadSessions has parked them.
func (f *FS) loadRecoveries() error {
	found := false
	from, to := []byte{keyRecovery}, []byte{keyRecovery + 1}
	err := f.index.scan(from, to, func(_, _ []byte) (bool, error) { found = true; return false, nil })
	if err != nil || !found {
		return err
	}
	r, err := f.readRecoveries()
	if err != nil {
		return err
	}
	for _, s := range r.list {
		if !s.lease {
			f.inheritLeases(s.id)
		}
	}
	if slices.ContainsFunc(r.list, func(s storedRecovery) bool { return s.lease }) {
		f.inheritGrants()
		defer func() {
			if f.clients.lessee.Load() == nil {
				f.retireGrants()
			}
		}()
	}
	r.list = slices.DeleteFunc(r.list, func(s storedRecovery) bool {
		return s.lease && (s.token == 0 || f.clients.lessee.Load() != nil)
	})
	usable := len(r.list) > 0 && f.follows(r.medium, r.epoch)
	if usable {
		if err := f.index.prepare(); err != nil {
			return err
		}
	}
	b := f.index.batch()
	noSpace := !f.index.Prepared() && !f.index.openedBelowMinimum
	if !usable || noSpace { // Without free space, no token could be revoked.
		b.drop(from, to)
		return b.commit()
	}
	if slices.ContainsFunc(r.list, func(s storedRecovery) bool { return f.findParked(s.id, s.owner) == nil }) {
		f.first += lostNumbers
		f.next.Store(f.first)
		b.set([]byte{keyNext}, count(int64(f.first)))
	}
	slices.SortFunc(r.list, func(a, b storedRecovery) int { return cmp.Compare(a.id, b.id) })
	for _, kept := range r.list { // The marks of all other sessions are deleted.
		first, end := key2(keyRecovery, kept.id, 0), key2(keyRecovery, kept.id, MaxJournal)
		b.drop(from, first.two())
		from = end.two()
	}
	b.drop(from, to)
	if err := b.commit(); err != nil {
		return err
	}
	for _, stored := range r.list {
		c := f.findParked(stored.id, stored.owner)
		if c == nil {
			c = f.attachCrashed(stored)
		} else { // The mount may have missed the ticket, and still have a journal.
			c.session.changed = map[uint64]uint64{allInodes: 0}
		}
		s := c.session
		s.token.Store(stored.token)
		s.remote.Store(stored.remote)
		s.checkpointed.Store(true)
		s.conflicts = map[uint64]*conflict{}
		for _, ino := range stored.conflicts {
			s.conflicts[ino] = &conflict{synced: true, durable: true}
		}
		f.recoveries.list = append(f.recoveries.list, c)
	}
	return f.storeRecoveries(nil)
}

func (f *FS) attachCrashed(stored storedRecovery) *Client {
	c := f.Attach(ClientOptions{Hold: true, Session: &SessionOptions{Owner: stored.owner, Place: stored.place, Exclusive: stored.exclusive, Journal: true}})
	c.id = stored.id
	c.shared.Store(true)
	s := c.session
	s.diverged.Store(stored.diverged)
	s.holdsAll.Store(true)
	s.lostAt.Store(time.Now().UnixNano())
	s.crashed.Store(s.lostAt.Load())
	if stored.lease {
		f.clients.lessee.Store(c)
	}
	return c
}

// mark records in b that the client's request was applied. ino is the inode that it returns, or 0.
func (c *Client) mark(b *batch, ino uint64) {
	if _, marked := c.madeBefore(); marked || c.request == 0 || c.f.opts.Epoch == 0 {
		return
	}
	c.putMark(b, ino)
}

func (c *Client) putMark(b *batch, facts ...uint64) {
	n := c.session.marks.Add(1)
	k := key2(keyRecovery, c.id, n%MaxJournal)
	var scratch [5 * binary.MaxVarintLen64]byte
	b.set(k.two(), appendVarints(appendVarints(scratch[:0], n, c.request), facts...))
}

// MarkDone notes the result of the client's request, which has changed a file's data and was committed.
// That change is durable with the mark only if the session writes the file through.
func (c *Client) MarkDone(ino, result uint64) error {
	if !c.sharesJournal() || !c.session.checkpointed.Load() || c.repeating() {
		return nil
	}
	if err := c.f.begin(); err != nil {
		return err
	}
	defer c.f.end()
	b := c.f.index.batch()
	c.putMark(b, ino, 0, result)
	return b.commit()
}

// markAppend notes where the append of the client's request has ended. The inode is still locked, so
// the mark is durable no later than that size.
func (c *Client) markAppend(in *inode) error {
	if c.request == 0 || c.f.opts.Epoch == 0 || !c.sharesJournal() {
		return nil
	}
	b := c.f.index.batch()
	c.putMark(b, in.ino, uint64(in.size))
	return b.commit()
}

// dataMark is the stored mark of an append (end is not 0) or of MarkDone.
type dataMark struct{ slot, request, ino, end, result uint64 }

// loadMarks finds the session's latest requests that the file system has. It drops the marks whose data
// may be lost, before others' appends or new conflicts could make them look true.
func (c *Client) loadMarks(p *replay) error {
	var data []dataMark
	p.applied, p.appended = map[uint64]uint64{}, map[uint64]bool{}
	last := uint64(0)
	from, to := key2(keyRecovery, c.id, 0), key2(keyRecovery, c.id, MaxJournal)
	err := c.f.index.scan(from.two(), to.two(), func(_, value []byte) (bool, error) {
		v := &varints{rest: value}
		n, request, ino := v.number(), v.number(), v.number()
		last = max(last, n)
		if len(v.rest) == 0 {
			p.applied[request] = ino
		} else if end := v.number(); end > 0 {
			data = append(data, dataMark{n % MaxJournal, request, ino, end, 0})
		} else {
			data = append(data, dataMark{n % MaxJournal, request, ino, 0, v.number()})
		}
		if v.bad {
			return false, fmt.Errorf("applied request of a mount: %w", atoll.ErrCorrupt)
		}
		return true, nil
	})
	c.session.marks.Store(last)
	if err != nil || len(data) == 0 {
		return err
	}
	b := c.f.index.batch()
	for _, m := range data {
		switch kept, err := c.hasData(m); {
		case err != nil:
			b.cancel()
			return err
		case !kept:
			k := key2(keyRecovery, c.id, m.slot)
			b.delete(k.two())
		case m.end > 0:
			p.appended[m.request] = true
		default:
			p.applied[m.request] = m.result
		}
	}
	return b.commit()
}

// hasData reports whether the file system is sure to have the change of a mark.
func (c *Client) hasData(m dataMark) (bool, error) {
	if c.Intact() || m.end == 0 {
		return c.Intact() || c.WritesThrough(m.ino), nil
	}
	a, err := c.attr(m.ino)
	if err == ErrStale {
		return false, nil
	}
	return uint64(a.Size) >= m.end, err
}

// journalEmptied drops the marks of a session that resumes. Only a resume proves that its mount has dropped
// the journal entries from before the pause.
func (c *Client) journalEmptied() error {
	if !c.Recoverable() {
		return nil
	}
	c.f.recoveries.conflicts.Lock()
	c.session.changed = nil
	c.f.recoveries.conflicts.Unlock()
	c.session.marks.Store(0)
	b := c.f.index.batch()
	dropMarks(b, c.id)
	return b.commit()
}

func dropMarks(b *batch, session uint64) {
	from, to := key2(keyRecovery, session, 0), key2(keyRecovery, session, MaxJournal)
	b.drop(from.two(), to.two())
}
