package stream

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// flight is a batch on its way. It is reused when all copies have answered,
// which for a stuck one may be long after the batch stopped to count.
type flight struct {
	slot    int
	batch   uint64
	seg     *writerSeg
	vec     *host.Vec
	chain   *wire.Chain // chain is nil if each replica was sent the batch directly.
	end     atoll.BlockNo
	pending int           // copies that have not answered
	queued  time.Duration // of its oldest entry
	sent    time.Duration
	awake   time.Duration // It was sent at this time of writerCore.awake.
	appends [atoll.MaxCopies]wire.Append
}

// flight returns an unused flight.
func (w *Writer) flight() *flight {
	if n := len(w.idle); n > 0 {
		f := w.idle[n-1]
		w.idle = w.idle[:n-1]
		return f
	}
	f := &flight{slot: len(w.flights)}
	w.flights = append(w.flights, f)
	atoll.Assert(len(w.flights)*atoll.MaxCopies <= cap(w.answers), "%d batches on their way", len(w.flights))
	return f
}

// send builds a batch and starts it on all copies. The payload is shared, not
// copied; each copy takes its own reference.
func (w *Writer) send(fx effect) {
	s := w.seg(fx.seg)
	f := w.flight()
	f.seg, f.batch, f.sent, f.awake = s, fx.batch, w.now(), w.core.awake
	f.vec = w.encode(s, fx)
	f.end = fx.at + atoll.BlockNo(f.vec.Size()/atoll.BlockSize)
	w.assertSend(s, fx.at, f.end)
	w.lastUsed = s.id.Ordinal
	f.queued = w.ring[fx.first%maxEntries].queued
	f.pending = len(s.nodes)
	if m := w.opts.Metrics; m != nil {
		observe(m.queue, f.sent-f.queued)
	}
	var receiver wire.Receiver
	if w.staged.wanted {
		receiver = (*answerReceiver)(w)
	}
	for i, node := range s.nodes {
		if remote, ok := node.(*wire.Client); ok {
			s.windows[i].Offer(remote.AppendWindow() / atoll.BlockSize)
		}
		f.appends[i] = wire.Append{
			Seg: s.id, Epoch: w.opts.Epoch, Offset: fx.at, Vec: f.vec, Done: w.answers,
			User: uint64(f.slot)<<8 | uint64(i), Node: s.ids[i],
			Paced: w.opts.Lane == catalog.Bulk, // else background work would give way to its own manifests
			Alone: w.staged.wanted, Receiver: receiver,
		}
	}
	f.chain = w.opts.Nodes.startChain(f)
	if w.stage(s, f) {
		return
	}
	// Remote nodes come first: they have the longer way, and may be written to from here.
	for _, local := range [...]bool{false, true} {
		for i, node := range s.nodes {
			if _, direct := node.(wire.Direct); direct == local && f.hop(i) < 0 {
				node.Append(&f.appends[i])
			}
		}
	}
}

// encode puts the entries of a batch behind a header and notes where they go.
func (w *Writer) encode(s *writerSeg, fx effect) *host.Vec {
	w.recs, w.crcs = w.recs[:0], w.crcs[:0]
	vec := host.NewVec()
	buf := host.Alloc(atoll.BlockSize)
	vec.Add(buf, buf.Bytes())
	at := fx.at + 1
	for p := fx.first; p < fx.first+uint64(fx.n); p++ {
		e := w.ring[p%maxEntries]
		e.seg, e.header, e.first, e.salted = s.id, fx.at, at, e.salted[:0]
		at += atoll.BlockNo(e.blocks)
		w.recs = append(w.recs, e.recs...)
		if s.cipher.Salt == 0 {
			w.addPayload(e, vec)
		}
	}
	if s.cipher.Salt != 0 {
		w.encrypt(s, fx, vec)
	}
	w.header = segment.Head{
		Segment: s.id, Offset: fx.at, Prev: s.sum, Epoch: w.opts.Epoch, Salt: uint64(s.cipher.Salt),
		Seq: w.ring[fx.first%maxEntries].seq, Acked: fx.acked, Clock: time.Now(), Bulk: w.opts.Lane == catalog.Bulk,
	}
	s.sum = segment.EncodeHeader(buf.Bytes(), &w.header, w.recs, w.crcs)
	buf.Release()
	return vec
}

// answer tells the core what a copy said, and reuses the flight after the last.
func (w *Writer) answer(a *wire.Append, ev event) {
	f, copy := w.flights[a.User>>8], int(a.User&0xff)
	if m := w.opts.Metrics; m != nil && a.Err == nil {
		observe(m.node, a.Queued)
		observe(m.commit, a.Commit)
		observe(m.wire, max(ev.now-f.sent-a.Queued-a.Commit, 0))
	}
	w.core.advance(ev.now)
	if a.Err == nil {
		f.seg.reached.durable[copy] = max(f.seg.reached.durable[copy], f.end)
		now := ev.now + w.core.share.offset
		f.seg.progress[copy].completed(now, w.core.awake-f.awake)
		f.seg.windows[copy].Answered(now, f.vec.Size()/atoll.BlockSize, ev.now-f.sent)
	}
	w.core.apply(event{kind: evAnswer, now: ev.now, valid: ev.valid, batch: f.batch, copy: copy, err: a.Err})
	f.pending--
	a.Vec = nil
	if f.pending == 0 {
		f.vec.Release()
		f.vec = nil
		w.idle = append(w.idle, f)
	}
}

// ack hands the entries of a batch back, all in one pass.
func (w *Writer) ack(fx effect) {
	w.advance(fx)
	w.noteAlone(fx)
	w.depth.Store(int32(w.core.depth.limit(w.core.now)))
	blocks := 0
	oldest := w.ring[fx.first%maxEntries].queued
	for p := fx.first; p < fx.first+uint64(fx.n); p++ {
		e := w.entryAt(p)
		blocks += e.blocks
		w.finish(e, nil)
	}
	if m := w.opts.Metrics; m != nil {
		m.batches.Inc()
		m.entries.Add(float64(fx.n))
		m.bytes.Add(float64(blocks * atoll.BlockSize))
		observe(m.total, w.now()-oldest)
	}
}

// fail hands entries back with an error. The tail's sequence number passes those that
// may be in the log, so that a replay from the tail skips them.
func (w *Writer) fail(fx effect) {
	err := fx.err
	if fx.unknown {
		err = fmt.Errorf("%w: %w", err, ErrOutcomeUnknown)
		last := w.ring[(fx.first+uint64(fx.n)-1)%maxEntries]
		w.done.Lock()
		w.done.tail.Seq = last.seq + uint64(len(last.recs))
		w.done.Unlock()
	}
	for p := fx.first; p < fx.first+uint64(fx.n); p++ {
		w.finish(w.entryAt(p), err)
	}
}

// Tail is a place in the log up to which everything is on stable storage.
type Tail struct {
	Ordinal atoll.Ordinal
	Block   atoll.BlockNo // just past the last batch
	Seq     uint64        // of the next record
}

// Tail returns the end of what was acknowledged, false if nothing was yet. An
// entry whose Wait has returned nil lies before it.
func (w *Writer) Tail() (Tail, bool) {
	w.done.Lock()
	defer w.done.Unlock()
	return w.done.tail, w.done.tail.Ordinal != 0
}

// advance moves the tail behind a batch, before anybody hears of that.
func (w *Writer) advance(fx effect) {
	last := w.ring[(fx.first+uint64(fx.n)-1)%maxEntries]
	end := last.first + atoll.BlockNo(last.blocks) // entries follow one another
	w.assertAck(last)
	w.done.Lock()
	atoll.Assert(last.seq >= w.done.tail.Seq, "W4: a sequence number is given out again")
	w.done.tail = Tail{last.seg.Ordinal, end, last.seq + uint64(len(last.recs))}
	w.done.Unlock()
}
