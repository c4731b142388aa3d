package node

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// seg is one segment of the node.
type seg struct {
	id atoll.SegmentID

	evicted bool         // evicted is set and read during the id's turn.
	users   atomic.Int32 // users counts the calls that have acquired it.

	appending atomic.Int32 // So many of its appends are queued or in a round.

	predatesOpen atomic.Bool // The segment was on the disk when the node was opened.

	mu struct {
		sync.Mutex // guards the fields below
		st         state
		tail       tail  // durable end
		idx        index // of an unsealed segment
		ending     segment.Ending
		missing    bool  // there is a state but no file
		sealing    bool  // a Seal is at work
		damaged    bool  // some block is known to be bad
		footerBad  bool  // the footer must be made anew
		unchecked  bool  // its footer has not been read since Open (S8)
		unreadable bool  // the last attempt at that failed
		err        error // sticky: no more writes in this process (S6)
		gone       bool  // deleted or unloaded
		runFailed  bool  // The zeros below filled may not be durable.

		verified *verifyProgress

		// repairs counts the writes of Repair. Damage that was seen before the latest is not noted: it may be gone,
		// and the note could then outlast the verification that follows the repair.
		repairs uint32

		// runs holds the committer's writes of this round, and of the one before while that is flushed.
		// It is nil before the first append and after the seal.
		runs *[2]part
	}

	// Of the committer.
	filled atoll.BlockNo // blocks below it were written since the segment was opened
	steady int           // This many small or medium runs came in a row, up to steadyRuns.
	handle *handle       // of its file, kept while it is appended to
	now    int           // which of mu.runs is this round's
}

// part is what a round appends to a segment: one write.
type part struct {
	looseWrite
	seg        *seg
	active     bool
	tail       tail          // its end
	base       atoll.BlockNo // its beginning
	prewritten bool
	loose      bool          // written without a flush of its own
	timed      bool          // It gets a sync even if it is alone, so that flushTimes learns from it.
	ahead      atoll.BlockNo // blocks of zeros to be written behind it
	size       atoll.BlockNo // of the segment
	vec        [][]byte
	crcs       []uint32
	starts     []atoll.BlockNo
}

// sealedAt returns the sealed length and whether it is sealed.
func (s *seg) sealedAt() (atoll.BlockNo, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.st.length, s.mu.st.flags&sealed != 0
}

// answer returns what the node vouches for.
func (s *seg) answer() wire.Tail {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	t := wire.Tail{
		Length: m.tail.next, Sealed: m.st.flags&sealed != 0, Epoch: max(m.st.epoch, m.tail.epoch),
		Sum: m.tail.sum, Seq: m.tail.seq,
	}
	switch {
	case m.missing || m.ending == segment.Damaged:
		t.Grade = wire.Unknown
	case t.Sealed:
		t.Length, t.Grade = m.st.length, wire.Clean
	case m.st.flags&doubtful != 0:
		t.Grade = wire.Unknown
	case m.ending == segment.Torn || m.err != nil:
		t.Grade = wire.Torn
	case m.st.flags&unclean != 0:
		t.Grade = wire.Intact
	default:
		t.Grade = wire.Clean
	}
	return t
}

// turns lets operations on one id happen one after another.
type turns struct {
	mu struct {
		sync.Mutex
		m map[atoll.SegmentID]*turn
	}
}

type turn struct {
	ch    chan struct{}
	users int
}

// take waits for the turn of id. After nil the caller must give it back.
func (t *turns) take(ctx context.Context, id atoll.SegmentID) error {
	t.mu.Lock()
	if t.mu.m == nil {
		t.mu.m = make(map[atoll.SegmentID]*turn)
	}
	u := t.mu.m[id]
	if u == nil {
		u = &turn{ch: make(chan struct{}, 1)}
		t.mu.m[id] = u
	}
	u.users++
	t.mu.Unlock()
	select {
	case u.ch <- struct{}{}:
		return nil
	case <-ctx.Done():
		t.leave(id, u)
		return fmt.Errorf("wait for segment %v: %w", id, atoll.ErrTimeout)
	}
}

// taken reports whether a call has the turn of id, or waits for it.
func (t *turns) taken(id atoll.SegmentID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.m[id] != nil
}

// give ends a turn.
func (t *turns) give(id atoll.SegmentID) {
	t.mu.Lock()
	u := t.mu.m[id]
	t.mu.Unlock()
	<-u.ch
	t.leave(id, u)
}

func (t *turns) leave(id atoll.SegmentID, u *turn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if u.users--; u.users == 0 {
		delete(t.mu.m, id)
	}
}
