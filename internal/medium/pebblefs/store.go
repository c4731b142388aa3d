package pebblefs

import (
	"context"
	"fmt"
	"math"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// openStore is pebble.Open as all media want it, for keys whose first byte tells what they
// are. Compactions wait for x.scheduler.resume.
func (x *Index) openStore(o *pebble.Options) (err error) {
	defer func() {
		if p := recover(); p != nil { // Pebble answers some damaged logs and manifests so
			x.failure.log.Error("index panicked on opening; restore a version", "err", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("%v: %w", p, atoll.ErrCorrupt)
		}
	}()
	if o.FormatMajorVersion == pebble.FormatDefault {
		o.FormatMajorVersion = pebble.FormatNewest
	}
	if o.Cleaner == nil {
		o.Cleaner = deleteLogs{noReuse: noReuse{}}
	}
	o.Logger, o.EventListener = pebbleLog{x.failure}, x.listener()
	o.Experimental.CompactionScheduler, o.Experimental.SpanPolicyFunc = &x.scheduler, tablesByLetter
	// Such a flush reads tables, and is retried for ever if it cannot. An ingestion returns the error.
	o.Experimental.DisableIngestAsFlushable = func() bool { return true }
	o.BlockPropertyCollectors = []func() pebble.BlockPropertyCollector{newTableID}
	// Pebble would hold writers, and Close behind them, until a compaction succeeds, which
	// may be never. Index.throttle does it instead.
	if x.upkeep.stopAt = o.L0StopWritesThreshold; x.upkeep.stopAt <= 0 {
		x.upkeep.stopAt = 12
	}
	x.upkeep.compactAt = max(o.L0CompactionThreshold, 2)
	o.L0StopWritesThreshold = math.MaxInt32
	x.DB, err = pebble.Open(indexDir, o)
	return err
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

// Shorten has the index make tables of what it would read from its log when it is opened
// again, be that here or at another server. It waits some seconds at most; others go on meanwhile.
func (x *Index) Shorten(ctx context.Context) {
	if x.readOnly || !x.Prepared() || x.Err() != nil || x.Metrics().WAL.Size < replayed {
		return
	}
	done, err := x.AsyncFlush()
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

	memory  *budget.Share   // All stores share it; see compactionmemory.go. It may be nil.
	release func()          // If set, this gives back the memory of the turn. Whoever has the turn uses the field.
	failing atomic.Bool     // The last compaction has failed.
	open    context.Context // Unregister cancels this context.
	cancel  context.CancelFunc

	mu      sync.Mutex
	busy    bool
	refused bool // one has asked since
	running bool // not paused
	closed  bool
}

// pause lets no compaction begin until resume.
func (s *scheduler) pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = false
}

// resume lets compactions begin. The caller holds no lock of Pebble.
func (s *scheduler) resume() {
	s.mu.Lock()
	offer := !s.running && !s.busy
	s.running, s.busy = true, s.busy || offer
	s.mu.Unlock()
	if offer {
		s.Done()
	}
}

func (s *scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	s.open, s.cancel = context.WithCancel(context.Background())
}

func (s *scheduler) Unregister() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.granting.Wait()
}

func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy || s.closed || !s.running {
		s.refused = true
		return false, nil
	}
	s.busy = true
	if !s.tryMemory() {
		s.granting.Go(s.awaitMemory)
		return false, nil
	}
	return true, s
}

// Done passes the turn on to a compaction that waits. Pebble does not ask again for that one.
func (s *scheduler) Done() {
	s.releaseMemory() // The other stores get theirs first.
	s.pass()
}

// pass offers the turn to Pebble, or frees it. The caller has the turn.
func (s *scheduler) pass() {
	for first := true; s.offer(first); first = false {
		if !s.tryMemory() {
			s.granting.Go(s.awaitMemory)
			s.granting.Done()
			return
		}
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
	s.busy, s.refused = (anyway || s.refused) && s.running && !s.closed, false
	if s.busy {
		s.granting.Add(1)
	} else {
		s.releaseMemory()
	}
	return s.busy
}

func (*scheduler) UpdateGetAllowedWithoutPermission()                {}
func (*scheduler) Started()                                          {}
func (*scheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
