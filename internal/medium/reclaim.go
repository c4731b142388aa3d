package medium

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// guard ends the writers as soon as ownership is lost, so that nobody waits for
// appends that cannot be acknowledged any more (M7).
//
// A lost session is the end only when no other can take its place.
func (m *Medium) guard(ctx context.Context) {
	for m.Valid() {
		select {
		case <-ctx.Done():
			return
		case <-m.lost:
		case <-m.tenure.Load().session.Lost():
			if err := m.follow(ctx); ctx.Err() != nil {
				return
			} else if err != nil {
				m.lose(err)
			}
		}
	}
	now, cancel := context.WithCancel(ctx)
	cancel()
	for i := range m.lanes {
		_ = m.closeLane(now, &m.lanes[i]) // it fails: the tail is for recovery
	}
}

// keep writes a manifest when the head has collected enough, and a note after
// each roll.
func (m *Medium) keep(ctx context.Context) {
	again := time.NewTimer(time.Hour)
	defer again.Stop()
	var warned time.Time
	for backoff := retry.NewBackoff(time.Second, 30*time.Second); ; {
		select {
		case <-ctx.Done():
			return
		case <-m.lost:
			return
		case <-m.keeps:
		case <-again.C:
		}
		err := m.keepOnce(ctx)
		switch {
		case err != nil && ctx.Err() == nil:
			if !errors.Is(err, atoll.ErrNoSpace) || time.Since(warned) >= time.Minute { // Disks may stay full for hours.
				warned = time.Now()
				m.log.Warn("manifest not written; retrying", "medium", m.id, "err", err)
			}
			again.Reset(backoff.Next())
		case m.lanes[catalog.Hot].rolled.Load() >= 0, m.shardsLeft.Load():
			again.Reset(time.Second)
		default:
			backoff.Reset()
		}
	}
}

func (m *Medium) keepOnce(ctx context.Context) error {
	for i := range m.lanes {
		if err := m.abandonUnanswered(ctx, &m.lanes[i]); err != nil {
			return err
		}
	}
	if err := m.abandonUnansweredShards(ctx); err != nil {
		return err
	}
	noteErr := m.writeNote(ctx) // On a full disk, a manifest may free the space that the note needs.
	if noteErr != nil && !errors.Is(noteErr, atoll.ErrNoSpace) {
		return noteErr
	}
	outdated := m.outdated.Swap(false)
	if h := m.own.head(); len(h.Sealed)+len(h.Dropped) < m.opts.ManifestAfter && len(h.Abandoned) == 0 && !outdated {
		return noteErr
	}
	err := m.writeManifest(ctx, nil)
	if err != nil && outdated {
		m.outdated.Store(true)
	}
	return cmp.Or(err, noteErr)
}

// writeNote repeats the head in the log after a roll of the hot lane, once the
// kind has gone on in the next segment: an idle medium opens no segment for it.
// A note that NoteRecordSoon has asked for does not wait for that, and stays due until it is written.
func (m *Medium) writeNote(ctx context.Context) error {
	hot := &m.lanes[catalog.Hot]
	n, asked := hot.rolled.Load(), m.noteAsked.Swap(false)
	rolled := n >= 0 && (asked || n != m.appended.Load() || m.tailLacksNote()) && hot.rolled.CompareAndSwap(n, -1)
	if !rolled && !asked {
		return nil
	}
	ref, err := m.appendNote(ctx)
	if err == nil {
		hot.noted.Store(uint64(ref.Ordinal))
	} else if ctx.Err() != nil { // interrupted by Close, which writes it
		hot.rolled.CompareAndSwap(-1, n)
		m.noteAsked.CompareAndSwap(false, asked)
	} else if asked {
		m.askForNote()
	}
	return m.note(err)
}

// NoteRecord repeats the medium's record in the log now, so that a catalog that is restored from
// a backup learns of its last change. If that fails, the medium retries while it is open.
func (m *Medium) NoteRecord(ctx context.Context) error {
	_, err := m.appendNote(ctx)
	if m.note(err) != nil {
		m.NoteRecordSoon()
	}
	return err
}

// NoteRecordSoon is NoteRecord in the background, for a caller that must not wait for the nodes.
// Below the minimum of replicas, the note follows the next append.
func (m *Medium) NoteRecordSoon() {
	m.askForNote()
	m.kick(m.keeps)
}

func (m *Medium) askForNote() {
	if m.BelowMinimum() {
		m.lanes[catalog.Hot].rolled.Store(m.appended.Load())
	} else {
		m.noteAsked.Store(true)
	}
}

// appendNote writes one note at a time, because Find takes the last one in the log for the newest.
func (m *Medium) appendNote(ctx context.Context) (Ref, error) {
	if err := acquire(ctx, m.noting); err != nil {
		return Ref{}, err
	}
	defer func() { <-m.noting }()
	h := m.own.head()
	return m.appendOwn(ctx, catalog.Hot, kindNote, uint64(h.Epoch), encodeNote(&h, m.noted(h)))
}

// tailLacksNote reports whether the newest segment of the hot lane was written to and has
// no note. That is so when the last append caused a roll, and Find would then not learn
// whose medium this is. A segment that is sealed counts only if no note was written at all.
func (m *Medium) tailLacksNote() bool {
	hot := &m.lanes[catalog.Hot]
	w := hot.w.Load()
	if w == nil {
		return false
	}
	t, written := w.Tail()
	noted := atoll.Ordinal(hot.noted.Load())
	return written && t.Ordinal > noted && (noted == 0 || unsealedOrdinal(m.own.head(), t.Ordinal))
}

// sweep removes dropped segments from nodes when their grace time has passed,
// completes unverified copies and looks for leftovers.
func (m *Medium) sweep(ctx context.Context) {
	full := time.NewTimer(min(m.opts.Sweep, 2*time.Second))
	defer full.Stop()
	doom := time.NewTimer(m.opts.Grace)
	defer doom.Stop()
	var listAfter time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.lost:
			return
		case <-m.sweeps:
			doom.Reset(m.untilDoom())
		case <-doom.C:
			m.removeDoomed(ctx)
			doom.Reset(m.untilDoom())
		case <-full.C:
			if m.completeCopies(ctx) { // Clones and the search for losses go by the manifest.
				m.outdated.Store(true)
				m.kick(m.keeps)
			}
			if !time.Now().Before(listAfter) {
				listed := m.removeLeftovers(ctx)
				listAfter = time.Now().Add(time.Duration(listed) * listPausePerReplica)
			}
			full.Reset(m.opts.Sweep)
		}
	}
}

// listPausePerReplica keeps the search for leftovers at the same share of a processor, whatever the medium's size.
const listPausePerReplica = time.Millisecond

// grace returns how long what was dropped or compacted now stays on nodes: less
// while space is short, since what compaction frees is what it goes on with.
func (m *Medium) grace() time.Duration {
	if max(m.Pressure(), m.coldPressure()) >= tight {
		return m.opts.Grace / 40
	}
	return m.opts.Grace
}

// tight is the pressure from which on room is worth more than readers' time.
const tight = 0.85

// untilDoom returns the time until the next segment is to be removed.
func (m *Medium) untilDoom() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	wait := time.Hour
	for _, d := range m.mu.doomed {
		wait = min(wait, time.Until(d.due))
	}
	return max(wait, 0) + time.Millisecond
}

const (
	doomRetry    = 10 * time.Second // after a node did not answer
	doomsAtATime = 4
)

// closeRemoval bounds how long Close waits for nodes to remove segments.
const closeRemoval = time.Second

// removeAtClose deletes the doomed segments without waiting for their grace time (M10):
// nobody else would before the medium is opened again. The sweeper has ended.
func (m *Medium) removeAtClose(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeRemoval)
	defer cancel()
	m.mu.Lock()
	for i := range m.mu.doomed {
		if d := &m.mu.doomed[i]; !d.failed {
			d.due = time.Time{}
		}
	}
	m.mu.Unlock()
	m.removeDoomed(ctx)
}

// removeDoomed deletes segments whose grace time has passed from their nodes,
// some at once: a node that does not answer holds each of them up.
func (m *Medium) removeDoomed(ctx context.Context) {
	m.mu.Lock()
	list, now := slices.Clone(m.mu.doomed), time.Now() // only this goroutine takes any out
	m.mu.Unlock()
	looked := len(list)
	var wg sync.WaitGroup
	places := make(chan struct{}, doomsAtATime)
	for i := range list {
		if now.Before(list[i].due) || ctx.Err() != nil || !m.Serves() {
			continue
		}
		places <- struct{}{}
		wg.Go(func() {
			if m.remove(ctx, list[i].ordinal) {
				list[i].ordinal = 0
			} else {
				list[i].due, list[i].failed = time.Now().Add(doomRetry), true
			}
			<-places
		})
	}
	wg.Wait()
	list = slices.DeleteFunc(list, func(d doomed) bool { return d.ordinal == 0 })
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.doomed = append(list, m.mu.doomed[looked:]...)
}

// remove deletes one dropped segment; true when every node has answered.
func (m *Medium) remove(ctx context.Context, o atoll.Ordinal) bool {
	s := m.table.at(o)
	if s == nil {
		return true
	}
	st, _, copyset := s.get()
	if st == stateGone {
		return true
	}
	atoll.Assert(st == stateDropped || st == stateVirtual, "removal of segment %d of medium %v in state %d", o, m.id, st)
	left, err := m.opts.Nodes.Delete(ctx, atoll.SegmentID{Medium: m.id, Ordinal: o, Copyset: copyset}, m.epoch)
	if err != nil || len(left) > 0 {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.metrics.removed(s.space().Bytes())
	if s.length > 0 { // an abandoned one was given back then
		m.opts.Nodes.Account(m.copysetOf(m.opts.Nodes.State(), o, s).ID, -s.taken(m.usual()).Bytes()/int64(max(s.code().Data, 1)))
	}
	m.table.touch(o)
	if st, _, _ := s.get(); st == stateDropped {
		s.setState(stateGone)
	} else if st == stateVirtual {
		s.removed = true // the remap stays
	}
	return true
}

// completeCopies brings unverified copies to the sealed length. It reports whether the manifest still lists one of them as unverified.
func (m *Medium) completeCopies(ctx context.Context) (outdated bool) {
	for _, s := range m.unverified() {
		if ctx.Err() != nil || !m.Serves() {
			return outdated
		}
		still, cause := m.complete(ctx, s)
		stale, err := m.recordCompleted(ctx, s, still, cause)
		if err != nil {
			return outdated
		}
		outdated = outdated || stale
		m.removeDoomed(ctx) // Beside busy clients this loop takes hours, and their space must not wait for it.
	}
	return outdated
}

// recordCompleted records the result of complete. It reports whether that has made the manifest outdated.
func (m *Medium) recordCompleted(ctx context.Context, s catalog.Sealed, still []atoll.NodeID, cause error) (outdated bool, err error) {
	if slices.Equal(still, s.Unverified) {
		m.log.Debug("copies not completed", "medium", m.id, "seg", s.Seg, "err", cause)
		m.noteRefusal(s.Seg, cause)
		return false, nil
	}
	err = m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) { return headVerified(h, s.Seg, still), nil })
	if m.note(err) != nil {
		return false, err
	}
	m.setUnverified(s.Seg.Ordinal, still)
	m.log.Info("copies completed", "medium", m.id, "seg", s.Seg, "left", len(still))
	return sealedAt(m.own.head(), s.Seg) < 0, nil
}

// complete brings the unverified copies, or shards, of a segment to its length.
func (m *Medium) complete(ctx context.Context, s catalog.Sealed) (still []atoll.NodeID, err error) {
	if shape := m.table.at(s.Seg.Ordinal).shape(); shape.IsCoded() {
		return m.opts.Nodes.CompleteCoded(ctx, stream.Coded{Seg: s.Seg, Shape: shape, Unverified: s.Unverified}, m.epoch)
	}
	return m.opts.Nodes.Complete(ctx, s, m.epoch)
}

// unverified lists the segments that have copies not known to be whole.
func (m *Medium) unverified() []catalog.Sealed {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []catalog.Sealed
	for o, r := range m.table.rare {
		s := m.table.at(o)
		if s == nil || len(r.unverified) == 0 {
			continue
		}
		if st, lane, copyset := s.get(); st == stateLive {
			list = append(list, catalog.Sealed{
				Seg: atoll.SegmentID{Medium: m.id, Ordinal: o, Copyset: copyset}, Lane: lane,
				Length: s.length, Unverified: slices.Clone(r.unverified),
			})
		}
	}
	slices.SortFunc(list, func(a, b catalog.Sealed) int { return int(int64(a.Seg.Ordinal) - int64(b.Seg.Ordinal)) })
	return list
}

func (m *Medium) setUnverified(o atoll.Ordinal, still []atoll.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, r := m.table.chunkOf(o), m.table.rare[o]
	if c == nil || r == nil {
		return
	}
	r.unverified, r.refused = still, false
	m.table.touch(o)
	if r.plain() {
		delete(m.table.rare, o)
	}
}

// removeLeftovers compares what nodes hold with the table and deletes what a
// durable manifest says was dropped. Nothing follows from what a listing lacks, and what
// is not known is kept (M6). It also seals the copies that missed their seal.
func (m *Medium) removeLeftovers(ctx context.Context) (listed int) {
	before := m.own.head()
	copies, err := m.opts.Nodes.List(ctx, m.id)
	m.sealMissed(ctx, before, copies)
	if err != nil && ctx.Err() == nil {
		m.log.Debug("not all nodes searched for leftovers", "medium", m.id, "err", err)
	}
	head := m.own.head()
	unknown := 0
	for _, c := range copies {
		if ctx.Err() != nil || !m.Serves() {
			return 0
		}
		switch m.fate(c.Seg, head) {
		case fateDropped:
			node, err := m.opts.Nodes.Node(c.Node)
			if err == nil {
				err = node.Delete(ctx, c.Seg, m.epoch)
			}
			m.log.Info("leftover removed", "medium", m.id, "seg", c.Seg, "node", c.Node, "err", err)
		case fateUnknown:
			unknown++
		}
	}
	if unknown > 0 {
		m.log.Warn("nodes hold segments that no record references; keeping them", "medium", m.id, "count", unknown)
	}
	return len(copies)
}

type fate uint8

const (
	fateUsed fate = iota
	fateDropped
	fateUnknown
)

// fate tells what the durable records say of a segment found on a node.
func (m *Medium) fate(seg atoll.SegmentID, head catalog.Head) fate {
	m.mu.Lock()
	defer m.mu.Unlock()
	if seg.Ordinal >= head.Next {
		// Registered after the head was read, or of a later life.
		return fateUnknown
	}
	s := m.table.at(seg.Ordinal)
	if s == nil {
		if m.table.gone(seg.Ordinal) {
			return fateDropped
		}
		return fateUnknown
	}
	st, _, copyset := s.get()
	switch {
	case st == stateGone && copyset == 0: // It was abandoned in a range.
		return fateDropped
	case st == stateNone, copyset != seg.Copyset:
		return fateUnknown
	case st == stateGone, st == stateVirtual && s.removed:
		return fateDropped
	case st == stateDropped && s.length == 0 && unsealedAt(head, seg) < 0 && !slices.Contains(head.Dropped, seg):
		return fateDropped // never used; the manifest that took it from the head may have had no answer
	case st == stateDropped:
		return fateUsed // removeDoomed sees to it when it is time
	}
	return fateUsed
}
