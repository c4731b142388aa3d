package fs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// dataStart is the first page of the volume that is for data; below is the index.
const dataStart = pebblefs.DataStart / pageSize

func beUint64(b []byte) uint64 { return binary.BigEndian.Uint64(b) }

// run is neighbouring pages of the volume.
type run struct{ at, n int64 }

func (r run) end() int64 { return r.at + r.n }

const (
	// holdPages is how much room the allocator takes in hand at once (64 MiB).
	holdPages = 16384
	// refillKeys is how many free runs it looks at for that, unless one has
	// goodRun pages (4 MiB).
	refillKeys = 256
	goodRun    = 1024
)

// allocator gives out room for data. What it has in hand is in the index, and so
// is what it gave out of that, together with the extents that use it; so after a
// crash the rest is known, without a look at the files.
type allocator struct {
	f      *FS
	mu     sync.Mutex
	held   []*hold       // the last one is given out from
	cursor int64         // where to look for free runs next
	holdAt atomic.Uint64 // number of commits of the index when it last took a run in hand
	freed  atomic.Int64  // pages that committed batches have freed and that are not discarded yet
	kick   chan struct{}

	freedSpan  freedSpan
	discarding chan struct{} // holds a token while freed pages are discarded
}

// hold is a run in hand.
type hold struct {
	run
	next int64 // first page not given out
	out  int64 // pages given out of which the index does not know yet
}

func (a *allocator) init(f *FS) {
	a.f = f
	a.kick = make(chan struct{}, 1)
	a.cursor = dataStart
	a.discarding = make(chan struct{}, 1)
	f.index.freed = a.noteFreed
}

// format makes all the room of a new file system free.
func (a *allocator) format(b *batch) {
	a.put(b, keyFree, run{dataStart, a.f.vol.Size()/pageSize - dataStart})
}

func (a *allocator) put(b *batch, kind byte, r run) {
	if r.n > 0 {
		k := key1(kind, uint64(r.at))
		b.set(k.one(), count(r.n))
	}
}

// take gives out n pages, in as few runs as possible. Each is to be told to used,
// in the batch that decides about it, and to settle after it.
func (a *allocator) take(n int64) ([]run, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var list []run
	for n > 0 {
		var h *hold
		if len(a.held) > 0 {
			h = a.held[len(a.held)-1]
		}
		if h == nil || h.next == h.end() {
			if err := a.refill(); err != nil {
				for _, r := range list { // nobody knows of these
					a.untake(r)
				}
				return nil, err
			}
			continue
		}
		r := run{h.next, min(n, h.end()-h.next)}
		h.next += r.n
		h.out += r.n
		n -= r.n
		list = append(list, r)
	}
	return list, nil
}

// untake takes back what was just given out and not written; a.mu is held.
func (a *allocator) untake(r run) {
	b := a.f.index.batch()
	a.used(b, r)
	a.put(b, keyFree, r)
	if b.commit() == nil {
		a.settleLocked(r)
	}
}

// refill takes a free run in hand; a.mu is held.
func (a *allocator) refill() error {
	a.retire()
	best, looked, err := a.look(a.cursor)
	if err == nil && best.n < goodRun && a.cursor > dataStart {
		best, looked, err = a.look(dataStart)
	}
	if err == nil && best.n < goodRun && looked == refillKeys {
		var last run // beyond all that was ever used
		if last, err = a.last(); last.n > best.n && !a.overlaps(last) {
			best = last
		}
	}
	if err != nil {
		return err
	}
	if best.n == 0 {
		return ErrNoSpace
	}
	h := &hold{run: run{best.at, min(best.n, holdPages)}, next: best.at}
	b := a.f.index.batch()
	from, to := key1(keyFree, uint64(best.at)), key1(keyFree, uint64(best.end()))
	err = a.f.index.scan(from.one(), to.one(), func(k, _ []byte) (bool, error) {
		b.delete(k)
		return true, nil
	})
	if err != nil {
		b.cancel()
		return err
	}
	a.put(b, keyFree, run{h.end(), best.n - h.n})
	a.put(b, keyHeld, h.run)
	if err := b.commit(); err != nil {
		return err
	}
	a.held = append(a.held, h)
	a.holdAt.Store(a.f.index.done.Load())
	return nil
}

// syncHolds makes durable which runs are in hand. It comes before their pages are written:
// else these would be free after a crash and take space all the same.
func (a *allocator) syncHolds() error {
	if a.f.index.synced.Load() >= a.holdAt.Load() {
		return nil
	}
	return a.f.index.sync()
}

// look returns the first good free run from a page on, or the best of those it
// looked at, and how many these were. Neighbours count as one.
func (a *allocator) look(page int64) (best run, looked int, err error) {
	var last run
	from := key1(keyFree, uint64(page))
	err = a.f.index.scan(from.one(), []byte{keyFree + 1}, func(k, v []byte) (bool, error) {
		n, err := decodeCount(v)
		r := run{int64(beUint64(k[1:])), n}
		looked++
		a.cursor = r.end()
		if a.overlaps(r) {
			return looked < refillKeys, err
		}
		if r.at == last.end() {
			r = run{last.at, last.n + r.n}
		}
		last = r
		if r.n > best.n {
			best = r
		}
		return best.n < goodRun && looked < refillKeys, err
	})
	return best, looked, err
}

// overlaps tells whether a run is partly in hand: pages that were given out of
// there and freed wait until the rest is gone.
func (a *allocator) overlaps(r run) bool {
	for _, h := range a.held {
		if r.at < h.end() && h.at < r.end() {
			return true
		}
	}
	return false
}

// last returns the free run with the highest pages.
func (a *allocator) last() (r run, err error) {
	it, err := a.f.index.iter([]byte{keyFree}, []byte{keyFree + 1})
	if err != nil {
		return r, err
	}
	if it.Last() {
		r.n, err = decodeCount(it.Value())
		r.at = int64(beUint64(it.Key()[1:]))
	}
	return r, cmp.Or(a.f.index.closeIter(it), err)
}

// used adds to a batch that a run is not the allocator's any more.
func (a *allocator) used(b *batch, r run) { a.put(b, keyUsed, r) }

// settle tells that the batch with a run in it was committed.
func (a *allocator) settle(r run) {
	a.mu.Lock()
	a.settleLocked(r)
	a.mu.Unlock()
}

func (a *allocator) settleLocked(r run) {
	for _, h := range a.held {
		if h.at <= r.at && r.at < h.end() {
			h.assertGivenOut(r)
			h.out -= r.n
			return
		}
	}
}

// retire forgets the runs in hand of which nothing is left; a.mu is held.
func (a *allocator) retire() {
	a.held = slices.DeleteFunc(a.held, func(h *hold) bool {
		return h.next == h.end() && h.out == 0 && a.release(h.run, keyFree, nil) == nil
	})
}

// release takes a run out of the hands of the allocator. The unused rest becomes keyFree, or
// keyFreed if it may have been written.
func (a *allocator) release(h run, kind byte, rest []run) error {
	b := a.f.index.batch()
	k := key1(keyHeld, uint64(h.at))
	b.delete(k.one())
	from, to := key1(keyUsed, uint64(h.at)), key1(keyUsed, uint64(h.end()))
	err := a.f.index.scan(from.one(), to.one(), func(k, _ []byte) (bool, error) {
		b.delete(k)
		return true, nil
	})
	if err != nil {
		b.cancel()
		return err
	}
	for _, r := range rest {
		a.put(b, kind, r)
	}
	return b.commit()
}

// recover frees what was in hand and not used when the file system ended.
func (a *allocator) recover() error {
	var held []run
	err := a.f.index.scan([]byte{keyHeld}, []byte{keyHeld + 1}, func(k, v []byte) (bool, error) {
		n, err := decodeCount(v)
		held = append(held, run{int64(beUint64(k[1:])), n})
		return true, err
	})
	for _, h := range held {
		var rest []run
		at := h.at
		from, to := key1(keyUsed, uint64(h.at)), key1(keyUsed, uint64(h.end()))
		err = errors.Join(err, a.f.index.scan(from.one(), to.one(), func(k, v []byte) (bool, error) {
			n, err := decodeCount(v)
			u := run{int64(beUint64(k[1:])), n}
			rest = append(rest, run{at, u.at - at})
			at = u.end()
			return true, err
		}))
		if err != nil {
			return err
		}
		err = a.release(h, keyFreed, append(rest, run{at, h.end() - at}))
	}
	if err != nil {
		return err
	}
	return a.countFreed()
}

// close gives back what is in hand.
func (a *allocator) close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var err error
	for _, h := range a.held {
		if h.out == 0 { // else the next start finds out
			err = errors.Join(err, a.release(h.run, keyFree, []run{{h.next, h.end() - h.next}}))
		}
	}
	a.held = nil
	return err
}

// epochs tell when all that was under way at some time has ended.
type epochs struct {
	now    atomic.Uint64
	active [2]atomic.Int64
	turn   sync.Mutex
}

func (e *epochs) enter() uint64 {
	for {
		n := e.now.Load()
		e.active[n&1].Add(1)
		if e.now.Load() == n {
			return n
		}
		e.active[n&1].Add(-1)
	}
}

func (e *epochs) exit(n uint64) { e.active[n&1].Add(-1) }

// wait returns when everything that entered before has left.
func (e *epochs) wait(ctx context.Context) error {
	e.turn.Lock()
	defer e.turn.Unlock()
	// A wait that was cancelled has left operations in the epoch that is about to be reused.
	if err := e.drain(ctx, e.now.Load()+1); err != nil {
		return err
	}
	return e.drain(ctx, e.now.Add(1)-1)
}

// drain returns when no operation of epoch n is under way.
func (e *epochs) drain(ctx context.Context, n uint64) error {
	for e.active[n&1].Load() != 0 {
		if retry.Sleep(ctx, time.Millisecond) != nil {
			return ctx.Err()
		}
	}
	return nil
}
