package replay

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

const (
	// MaxLogBytes is the usual limit of a log.
	MaxLogBytes = 64 << 20
	// flushAfter is how long a change stays in the log without a flush by the client.
	flushAfter = time.Second
	// replayDepth is how many changes a replay has in flight.
	replayDepth = 32
)

// Kind is what a change does.
type Kind uint8

// A change writes, zeroes or trims a range.
const (
	Write Kind = iota
	Zero
	Trim
)

// Change is a request that modifies a range.
type Change struct {
	Kind   Kind
	kept   bool // The log has taken the change over.
	Off, N int64
	// Data of a write lies in Buf, which the log retains. If Buf is nil, the log makes a copy,
	// of at most 8 MiB.
	Data []byte
	Buf  *host.Buffer
}

// Writer is what changes are sent to.
type Writer interface {
	WriteAt(ctx context.Context, p []byte, off int64, fua bool) error
	Zero(ctx context.Context, off, n int64, punch, fua bool) error
	Trim(ctx context.Context, off, n int64, fua bool) error
}

// Send makes the change.
func (c Change) Send(ctx context.Context, w Writer, fua bool) error {
	switch c.Kind {
	case Write:
		return w.WriteAt(ctx, c.Data, c.Off, fua)
	case Trim:
		return w.Trim(ctx, c.Off, c.N, fua)
	}
	return w.Zero(ctx, c.Off, c.N, true, fua)
}

func (c Change) overlaps(o Change) bool { return c.Off < o.Off+o.N && o.Off < c.Off+c.N }

func (c Change) cost() int64 { return max(int64(len(c.Data)), atoll.BlockSize) }

// Memory bounds a log. A change counts as at least 4 KiB.
type Memory interface {
	Limit() int64
	// Set receives the number of bytes that the log holds.
	Set(bytes int64)
}

// Fixed is a Memory with a constant limit.
type Fixed int64

// Limit implements Memory.
func (f Fixed) Limit() int64 { return int64(f) }

// Set implements Memory.
func (Fixed) Set(int64) {}

// Log holds changes until they are flushed (A1). Its methods may be called concurrently.
type Log struct {
	memory Memory
	dirty  chan struct{} // dirty signals that the log is not empty.
	full   chan struct{} // full signals that the log should be flushed now.

	mu struct {
		monitor
		changes  []Change
		trimmed  uint64    // trimmed counts the changes that were removed.
		held     int64     // held is the number of bytes in changes and running.
		running  []*Change // These changes are admitted, and none overlap.
		flushErr error     // flushErr is the result of the last background flush.
	}
}

// NewLog returns an empty log. It needs FlushInBackground to run.
func NewLog(m Memory) *Log {
	return &Log{memory: m, dirty: make(chan struct{}, 1), full: make(chan struct{}, 1)}
}

// Admit waits until a change overlaps no running one and fits; a single change always fits.
// While the log is full and cannot be flushed, it returns the flush's error. After success the
// caller may try Send until it succeeds, and must call Release.
func (l *Log) Admit(ctx context.Context, c *Change) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		limit := l.memory.Limit()
		fits := l.mu.held == 0 || l.mu.held+c.cost() <= limit
		if !fits || l.mu.held > limit/2 {
			notify(l.full)
		}
		switch {
		case ctx.Err() != nil:
			return errGaveUp(ctx.Err())
		case !fits && l.mu.flushErr != nil:
			return l.mu.flushErr
		case fits && !slices.ContainsFunc(l.mu.running, func(o *Change) bool { return o.overlaps(*c) }):
			l.hold(c.cost())
			l.mu.running = append(l.mu.running, c)
			return nil
		}
		l.mu.wait(ctx)
	}
}

// Send makes an admitted change by send, and keeps it if that succeeds. With fua it is a Flush instead, because a
// volume implements FUA by a flush. A connection's call counts as returned only once Send or Flush has (A4).
func (l *Log) Send(c *Change, fua bool, send func() error) error {
	if fua {
		return l.Flush(send)
	}
	if err := send(); err != nil {
		return err
	}
	kept := *c
	if c.Buf != nil {
		c.Buf.Retain()
	} else if c.Kind == Write {
		kept.Buf = host.Alloc(len(c.Data))
		kept.Data = kept.Buf.Bytes()
		copy(kept.Data, c.Data)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leave(c)
	l.mu.changes, c.kept = append(l.mu.changes, kept), true
	notify(l.dirty)
	return nil
}

// Release forgets an admitted change, unless Send has kept it.
func (l *Log) Release(c *Change) {
	if c.kept {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leave(c)
	l.hold(-c.cost())
}

// leave removes a change from running. l.mu is held.
func (l *Log) leave(c *Change) {
	i := slices.Index(l.mu.running, c)
	l.mu.running = slices.Delete(l.mu.running, i, i+1)
	l.mu.wake()
}

// hold counts memory. l.mu is held.
func (l *Log) hold(n int64) {
	l.mu.held += n
	l.memory.Set(l.mu.held)
}

// end returns the position behind the last change, and whether the log is empty.
func (l *Log) end() (end uint64, empty bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.trimmed + uint64(len(l.mu.changes)), len(l.mu.changes) == 0
}

// Flush calls flush and, if that succeeds, removes the changes that were acknowledged before.
func (l *Log) Flush(flush func() error) error {
	end, _ := l.end()
	if err := flush(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if end <= l.mu.trimmed {
		return nil
	}
	n := int(end - l.mu.trimmed)
	for _, c := range l.mu.changes[:n] {
		l.hold(-c.cost())
		if c.Buf != nil {
			c.Buf.Release()
		}
	}
	l.mu.changes, l.mu.trimmed, l.mu.flushErr = slices.Delete(l.mu.changes, 0, n), end, nil
	l.mu.wake()
	return nil
}

// Clear removes all changes.
func (l *Log) Clear() { _ = l.Flush(func() error { return nil }) }

// FlushInBackground keeps the log short until done is closed. flush is expected to call Flush.
func (l *Log) FlushInBackground(done <-chan struct{}, flush func() error) {
	defer l.setFlushErr(fmt.Errorf("flush the replay log: %w", atoll.ErrUnreachable))
	for {
		select {
		case <-l.dirty:
		case <-done:
			return
		}
		select {
		case <-l.full:
		case <-time.After(flushAfter):
		case <-done:
			return
		}
		var err error
		if _, empty := l.end(); !empty {
			err = flush()
		}
		l.setFlushErr(err)
		if err != nil {
			notify(l.dirty)
			select {
			case <-time.After(maxPause):
			case <-done:
			}
		}
	}
}

func (l *Log) setFlushErr(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.flushErr = err
	l.mu.wake()
}

// Replay writes the effect of the changes and returns their number. Each byte is sent once, with
// its last value, so a replay that is cut short undoes nothing. Nothing may change the log
// meanwhile (A4).
func (l *Log) Replay(send func(Change) error) (int, error) {
	l.mu.Lock()
	all := l.mu.changes
	l.mu.Unlock()
	g, failed := errgroup.WithContext(context.Background())
	g.SetLimit(replayDepth)
	for _, c := range effect(all) {
		if failed.Err() != nil {
			break
		}
		g.Go(func() error { return send(c) })
	}
	if err := g.Wait(); err != nil {
		return 0, err
	}
	return len(all), nil
}

// effect returns the parts of changes that no later one covers. They have no Buf.
func effect(changes []Change) (parts []Change) {
	type span struct{ from, to int64 }
	var covered []span // The spans are ascending and disjoint.
	for _, c := range slices.Backward(changes) {
		at, end := c.Off, c.Off+c.N
		first := sort.Search(len(covered), func(i int) bool { return covered[i].to >= at })
		last, merged := first, span{at, end}
		for ; last < len(covered) && covered[last].from <= end; last++ {
			s := covered[last]
			if at < s.from {
				parts = append(parts, c.part(at, s.from))
			}
			at, merged = s.to, span{min(merged.from, s.from), max(merged.to, s.to)}
		}
		if at < end {
			parts = append(parts, c.part(at, end))
		}
		covered = slices.Replace(covered, first, last, merged)
	}
	return parts
}

func (c Change) part(from, to int64) Change {
	part := Change{Kind: c.Kind, Off: from, N: to - from}
	if c.Kind == Write {
		part.Data = c.Data[from-c.Off : to-c.Off]
	}
	return part
}

// monitor is a mutex with a condition whose waits can be cancelled.
type monitor struct {
	sync.Mutex
	changed chan struct{} // changed is nil if nobody waits.
}

// wait returns after the next wake or at the end of ctx. The lock is held, except for the wait.
func (m *monitor) wait(ctx context.Context) {
	if m.changed == nil {
		m.changed = make(chan struct{})
	}
	changed := m.changed
	m.Unlock()
	defer m.Lock()
	select {
	case <-changed:
	case <-ctx.Done():
	}
}

// wake ends all waits. The lock is held.
func (m *monitor) wake() {
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
}
