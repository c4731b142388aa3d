package node

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/storage/wire"
)

const (
	slowDisk = 5 * time.Millisecond
	fastDisk = 100 * time.Microsecond
)

// journalDisk models ext4 in virtual time. The sync of a file that has grown commits the journal, with two flushes,
// and those that begin at the same moment share that commit. Any other sync is one flush.
type journalDisk struct {
	*hosttest.Disk
	syncErr error // Syncs fail with it, and make nothing durable.

	mu               sync.Mutex
	flush            time.Duration
	size, synced     map[string]int64
	commit, idle     time.Time // The last commit was asked for, and the disk's queue ends, at these times.
	flushes, written int64
}

func (d *journalDisk) serve(op host.Op, name string, off, n int64) error {
	if !strings.HasPrefix(name, segmentsDir) || op != host.OpWrite && op != host.OpSync {
		return nil
	}
	if op == host.OpSync && d.syncErr != nil {
		return d.syncErr
	}
	d.mu.Lock()
	now, cost := time.Now(), time.Duration(0)
	switch {
	case op == host.OpWrite:
		d.size[name], d.written = max(d.size[name], off+n), d.written+n
		cost = time.Duration(n) * time.Second / 400e6
	case d.size[name] == d.synced[name]:
		d.flushes, cost = d.flushes+1, d.flush
	case !d.commit.Equal(now):
		d.flushes, d.commit, cost = d.flushes+2, now, 2*d.flush
	}
	if op == host.OpSync {
		d.synced[name] = d.size[name]
	}
	wait := max(d.idle.Sub(now), 0) + cost
	d.idle = now.Add(wait)
	d.mu.Unlock()
	time.Sleep(wait)
	return nil
}

// lanes are writers with a growing segment each, on one node.
type lanes struct {
	t       *testing.T
	disk    *journalDisk
	n       *Node
	writers []*writer
}

func newLanes(t *testing.T, count int, flush time.Duration) *lanes {
	d := &journalDisk{Disk: memDisk(t, 1), flush: flush, size: map[string]int64{}, synced: map[string]int64{}}
	d.ShareFlush()
	d.Before = d.serve
	l := &lanes{t: t, disk: d}
	l.open()
	for i := range count {
		must(t, l.n.Create(bg(), testSeg(i+1), 1, atoll.SegmentBlocks))
		l.writers = append(l.writers, newWriter(testSeg(i+1), 1))
	}
	return l
}

func (l *lanes) open() { l.n = openNode(l.t, l.disk, func(o *Options) { o.SharedFlush = true }) }

// round has one batch of each lane committed in one round. A lane whose batch fails stays where it was.
func (l *lanes) round(blocks int) (err error) {
	var before []writer
	l.n.turn <- struct{}{}
	for _, w := range l.writers {
		before = append(before, *w)
		l.n.Append(w.batch(blocks))
	}
	<-l.n.turn
	for i, w := range l.writers {
		a := <-w.done
		if a.Vec.Release(); a.Err != nil {
			*w, err = before[i], a.Err
		}
	}
	return err
}

// run lets each lane send batches one after another, of the sizes in turn. It returns the flushes for each batch, and the
// bytes written for each byte sent.
func (l *lanes) run(batches int, sizes ...int) (flushes, bytes float64) {
	sent := func() (sum int64) {
		for _, w := range l.writers {
			sum += w.at.Bytes()
		}
		return sum
	}
	l.disk.flushes, l.disk.written = 0, 0
	before := sent()
	var all sync.WaitGroup
	for i, w := range l.writers {
		all.Go(func() {
			for k := range batches {
				time.Sleep(time.Duration(i+1) * time.Microsecond) // The first lane to return gets a round of its own.
				if err := w.append(l.n, sizes[k%len(sizes)]); err != nil {
					l.t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return float64(l.disk.flushes) / float64(batches*len(l.writers)), float64(l.disk.written) / float64(sent()-before)
}

func TestFlushesForEachBatch(t *testing.T) {
	for _, c := range []struct {
		name           string
		flush          time.Duration
		lanes, batches int
		sizes          []int
		flushes, bytes float64 // These are upper bounds.
	}{
		{"four lanes on a slow disk", slowDisk, 4, 64, []int{32}, 0.9, 2.2},
		{"one lane on a slow disk", slowDisk, 1, 64, []int{32}, 1.3, 2.2},
		{"depth 1 on a slow disk", slowDisk, 1, 258, []int{1}, 1.01, 2},
		{"depth 1 on a fast disk", fastDisk, 1, 258, []int{1}, 1.01, 2},
		{"four lanes on a fast disk", fastDisk, 4, 24, []int{32}, 1.05, 1},
		{"one lane on a fast disk", fastDisk, 1, 24, []int{32}, 2, 1},
		{"four lanes of large runs", slowDisk, 4, 8, []int{80}, 1.1, 1},
		{"a stream on a slow disk", slowDisk, 1, 36, []int{32, 32, 128}, 2, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				flushes, bytes := newLanes(t, c.lanes, c.flush).run(c.batches, c.sizes...)
				t.Logf("%.2f flushes for each batch, %.2f bytes for each byte", flushes, bytes)
				if flushes > c.flushes || bytes > c.bytes {
					t.Errorf("want at most %v and %v", c.flushes, c.bytes)
				}
			})
		})
	}
}

func TestNoZerosOnceFlushesAreFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLanes(t, 1, slowDisk)
		if _, bytes := l.run(10, 32); bytes == 1 {
			t.Fatal("a slow disk got no zeros")
		}
		l.disk.flush = fastDisk
		if _, bytes := l.run(40, 32); bytes != 1 {
			t.Errorf("%.2f bytes for each byte", bytes)
		}
	})
}

func TestNoZerosInSegmentsFromBeforeOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLanes(t, 1, slowDisk)
		l.n.Abort()
		l.open()
		if _, bytes := l.run(16, 32); bytes != 1 {
			t.Errorf("%.2f bytes for each byte", bytes)
		}
	})
}

// The disk has the space for all batches, but not if zeros take some of it.
func TestZerosTakeNoSpaceFromWrites(t *testing.T) {
	for _, c := range []struct{ lanes, rounds, blocks int }{{2, 24, 32}, {2, 1, 1}} {
		synctest.Test(t, func(t *testing.T) {
			l := newLanes(t, c.lanes, slowDisk)
			total, free, err := l.disk.Space()
			must(t, err)
			space := c.lanes * c.rounds * (c.blocks + 1)
			if c.rounds == 1 {
				space = smallAhead + c.blocks + 1 // The first lane's zeros would leave nothing for the second's run.
			}
			l.disk.SetSize(total - free + int64(space)*atoll.BlockSize)
			for range c.rounds {
				must(t, l.round(c.blocks))
			}
		})
	}
}

// Zeros whose sync has failed are not part of the file, so the runs in their place cannot share a flush.
func TestZerosAfterAFailedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLanes(t, 2, slowDisk)
		l.disk.syncErr = atoll.ErrNoSpace
		if err := l.round(1); !errors.Is(err, atoll.ErrNoSpace) {
			t.Fatalf("a round whose syncs fail: %v", err)
		}
		l.disk.syncErr = nil
		must(t, l.round(1))
		n := openNode(t, l.disk.Crash(rand.New(rand.NewPCG(1, 1)), hosttest.LoseUnsynced))
		for _, w := range l.writers {
			checkBlocks(t, n, w.seg, w.at)
		}
	})
}

// One sync of a round fails. That fails its own segment for good, and no other (S6).
func TestFailedSyncOfOneGrowingFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLanes(t, maxSyncs+2, fastDisk)
		bad := l.writers[1]
		l.disk.Inject(host.Rule{Ops: host.OpSync, Path: segmentPath(bad.seg), Err: atoll.ErrIO})
		if err := l.round(0); !errors.Is(err, atoll.ErrIO) {
			t.Fatalf("a round with a failed sync: %v", err)
		}
		l.disk.Heal()
		if err := bad.append(l.n, 1); !errors.Is(err, atoll.ErrIO) {
			t.Errorf("append after a failed sync: %v", err)
		}
		n := openNode(t, l.disk.Crash(rand.New(rand.NewPCG(1, 1)), hosttest.LoseUnsynced))
		for _, w := range l.writers {
			tail := segOf(t, n, w.seg).answer()
			if w != bad && (tail.Length != 1 || tail.Grade != wire.Intact) {
				t.Errorf("segment %v after a power cut: %+v", w.seg, tail)
			}
		}
	})
}
