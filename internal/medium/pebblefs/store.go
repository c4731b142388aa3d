package pebblefs

import (
	"context"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// OpenStore is pebble.Open as all media want it, for keys whose first byte tells what they are.
// It changes o.
func OpenStore(dir string, o *pebble.Options) (*pebble.DB, error) {
	s := &scheduler{busy: true} // Open would wait for a compaction that began meanwhile
	o.Experimental.CompactionScheduler, o.Experimental.SpanPolicyFunc = s, tablesByLetter
	o.BlockPropertyCollectors = []func() pebble.BlockPropertyCollector{newTableID}
	db, err := pebble.Open(dir, o)
	if err == nil && !o.ReadOnly {
		s.Done()
	}
	return db, err
}

// tablesByLetter keeps keys of different first bytes in different tables. Else a counter that
// each batch changes makes each new table reach from there to the newest key, and all that lies
// between is written again by each compaction.
func tablesByLetter(first []byte) (_ pebble.SpanPolicy, end []byte, _ error) {
	if len(first) > 0 && first[0] < 0xff {
		end = []byte{first[0] + 1}
	}
	return pebble.SpanPolicy{}, end, nil
}

const (
	replayed  = 1 << 20 // bytes of Pebble's log that are read quickly enough when it is opened
	flushWait = 5 * time.Second
)

// Shorten has a writable store make tables of what it would read from its log when it is opened
// again, be that here or at another server. It waits some seconds at most; others go on meanwhile.
func Shorten(ctx context.Context, db *pebble.DB) {
	if db.Metrics().WAL.Size < replayed {
		return
	}
	done, err := db.AsyncFlush()
	if err != nil {
		return // then it is read from the log
	}
	ctx, cancel := context.WithTimeout(ctx, flushWait)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// scheduler lets one compaction of a store run at a time. It is a pebble.CompactionScheduler, and
// the pebble.CompactionGrantHandle of that one.
type scheduler struct {
	db       pebble.DBForCompaction
	granting sync.WaitGroup

	mu      sync.Mutex
	busy    bool
	refused bool // one has asked since
	closed  bool
}

func (s *scheduler) Register(_ int, db pebble.DBForCompaction) { s.db = db }

func (s *scheduler) Unregister() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.granting.Wait()
}

func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy || s.closed {
		s.refused = true
		return false, nil
	}
	s.busy = true
	return true, s
}

// Done passes the turn on to a compaction that waits. Pebble does not ask again for that one.
func (s *scheduler) Done() {
	for first := true; s.offer(first); first = false {
		taken := s.db.Schedule(s)
		s.granting.Done()
		if taken {
			return
		}
	}
}

// offer reports whether the turn is to be offered, and else frees it.
func (s *scheduler) offer(anyway bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy, s.refused = (anyway || s.refused) && !s.closed, false
	if s.busy {
		s.granting.Add(1)
	}
	return s.busy
}

func (*scheduler) UpdateGetAllowedWithoutPermission()                {}
func (*scheduler) Started()                                          {}
func (*scheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
