package volume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

const (
	// GarbageShare is the part of a medium's segments that may stay dead while its server is idle.
	GarbageShare = 0.1
	// IdlePeriod is the interval at which a medium is considered for idle compaction.
	IdlePeriod = 2 * time.Minute

	idleWrites  = 4 << 20   // A volume that writes more in a period is left alone.
	idleGain    = 256 << 10 // Less new garbage does not pay for a round.
	trickleGain = 16 << 20  // This replaces idleGain for a volume that is still being written.
)

// idleCompaction decides when a volume gets a round of idle compaction.
type idleCompaction struct {
	// The first compactor owns these fields.
	period  time.Time // The current period began at this time.
	written int64     // The volume had written this many bytes by then.

	// The holder of Pool.compacting owns the rest.
	compacted changeStamp // The last complete round found the volume in this state.
	floor     int64       // That round left this much, which may be records of the manifest that only count as dead.
	retryAt   time.Time   // A round that has failed is not repeated before this time.
}

// changeStamp changes with everything that makes garbage, except compaction itself.
type changeStamp struct{ wrote, live int64 }

// compactIfIdle starts a round at the end of a period with few writes. The first compactor calls it.
func (v *Volume) compactIfIdle() {
	c := &v.reclaim.idle
	if time.Since(c.period) < IdlePeriod || !v.pool.tryIdleRound(v) {
		return
	}
	written := v.stats.writeBytes.Load() - c.written
	c.period, c.written = time.Now(), c.written+written
	gain := int64(idleGain)
	if written > 0 {
		gain = trickleGain
	}
	v.wg.Go(func() {
		defer v.pool.compacting.Store(nil)
		if written > idleWrites || time.Now().Before(c.retryAt) {
			return
		}
		if err := v.idleRound(v.ctx, gain); err != nil && v.ctx.Err() == nil {
			v.log.DebugContext(v.ctx, "idle compaction postponed", "err", err)
		}
	})
}

// CompactIdle runs a round of idle compaction now, if the volume's garbage exceeds GarbageShare. It returns ErrBusy
// when clients, another round, or a lack of space or replicas keep it from finishing. What it has freed by then stays free.
func (v *Volume) CompactIdle(ctx context.Context) error {
	if err := v.check("compact", 0, 0, true); err != nil {
		return err
	}
	err := atoll.ErrBusy
	if v.pool.tryIdleRound(v) {
		defer v.pool.compacting.Store(nil)
		err = v.idleRound(ctx, idleGain)
	}
	if err != nil {
		return fmt.Errorf("compact idle volume %v: %w", v.id, err)
	}
	return nil
}

// idleRound compacts each segment that is dead by GarbageShare once, if the whole medium is, and if at least gain
// bytes have died since the last round.
func (v *Volume) idleRound(ctx context.Context, gain int64) error {
	c, wrote := &v.reclaim.idle, v.reclaim.wrote.Load()
	m, ok := v.store.(onMedium)
	if !ok || c.compacted == (changeStamp{wrote, m.LiveBytes()}) {
		return nil
	}
	// Until a checkpoint, new data counts as dead in place of what it has overwritten.
	s := m.Stats()
	if !c.pays(s.Dead+v.reclaim.discarded.Load(), s.Stored, gain) {
		return nil
	}
	if !v.mayCompactIdle(m) || m.Shortfall().Any() {
		return atoll.ErrBusy
	}
	if err := v.sealAndCheckpoint(ctx, m.Medium); err != nil {
		return err
	}
	live, written := m.LiveBytes(), v.stats.writeBytes.Load()
	dead, all := movableBytes(m)
	if c.pays(dead, all, gain) {
		if err := v.compactSteps(ctx, m, idleVictims(m)); err != nil {
			return err
		}
		left, _ := movableBytes(m)
		diedMeanwhile := live + v.stats.writeBytes.Load() - written - m.LiveBytes()
		c.floor = max(left-max(diedMeanwhile, 0), 0)
	}
	c.compacted = changeStamp{wrote, live}
	return nil
}

// sealAndCheckpoint makes all garbage known and all segments movable. Its manifest goes to a new segment.
func (v *Volume) sealAndCheckpoint(ctx context.Context, m *medium.Medium) error {
	if err := m.SealOpen(ctx); err != nil {
		return err
	}
	return v.checkpoint(ctx)
}

// movableBytes returns the dead bytes and all bytes of the segments that can be compacted.
func movableBytes(m onMedium) (dead, all int64) {
	for _, s := range m.Movable() {
		dead, all = dead+(s.Blocks-s.Live).Bytes(), all+s.Blocks.Bytes()
	}
	return dead, all
}

// pays reports whether so many dead bytes exceed the share, and enough of them are new. It lowers the floor to them.
func (c *idleCompaction) pays(dead, all, gain int64) bool {
	c.floor = min(c.floor, dead)
	return float64(dead) > GarbageShare*float64(all) && dead-c.floor >= max(gain, c.floor/8)
}

// mayCompactIdle reports whether a step would disturb nobody, and give the data all its replicas.
func (v *Volume) mayCompactIdle(m onMedium) bool {
	rec, space := m.Info(), m.Room()
	encrypting := rec.Encrypted() && rec.Plaintext
	lacksNodes := space.Copies < rec.Policy.Replicas || m.BelowMinimum()
	return v.pool.clientsIdle() && canSpare(space, 2*space.Segment) && !encrypting && !lacksNodes
}

// idleVictims returns the segments for a round, in the order of writing. Replicated ones that will be encoded
// lose their garbage then.
func idleVictims(m onMedium) []medium.Victim {
	policy := m.Info().Policy
	coded := policy.SealedCode().Data > 0
	list := slices.DeleteFunc(slices.Collect(maps.Values(m.Movable())), func(s medium.Victim) bool {
		if float64(s.Blocks-s.Live) < GarbageShare*float64(s.Blocks) {
			return true
		}
		if s.Lane == catalog.Shards {
			return !m.Encodes(s.Ordinal) || s.Compressed && !policy.Compress
		}
		return coded && (!policy.Compress || policy.NeedsShards() || m.Encodes(s.Ordinal))
	})
	slices.SortFunc(list, func(a, b medium.Victim) int { return cmp.Compare(a.Ordinal, b.Ordinal) })
	return list
}

// compactSteps compacts segments step by step, for a fifth of the time.
func (v *Volume) compactSteps(ctx context.Context, m onMedium, list []medium.Victim) error {
	if len(list) == 0 {
		return nil
	}
	for rest := time.Duration(0); len(list) > 0; {
		if err := retry.Sleep(ctx, rest); err != nil {
			return err
		}
		if !v.mayCompactIdle(m) {
			return atoll.ErrBusy
		}
		begun, n := time.Now(), stepLength(list, m.Room().Segment)
		if err := v.compactSound(ctx, m, list[:n]); err != nil {
			v.reclaim.idle.retryAt = time.Now().Add(maxPostponed)
			return err
		}
		list, rest = list[n:], easyShare*time.Since(begun)
	}
	// The newest manifest gets a segment of its own, so that salvage finds the previous one if that segment is lost.
	return v.sealAndCheckpoint(ctx, m.Medium)
}

// stepLength returns how many segments share the next manifest: one, or replicated ones of up to limit bytes.
func stepLength(list []medium.Victim, limit int64) int {
	for n, s := range list {
		limit -= s.Blocks.Bytes()
		if limit < 0 || n == passSources || s.Lane == catalog.Shards {
			return max(n, 1)
		}
	}
	return len(list)
}

// compactSound is compactTogether, but passes over the segments that are damaged or gone.
func (v *Volume) compactSound(ctx context.Context, m onMedium, list []medium.Victim) error {
	err := v.compactTogether(ctx, m, list)
	if !medium.Damaged(err) {
		return err
	}
	if len(list) == 1 {
		return nil
	}
	if err := v.compactSound(ctx, m, list[:len(list)/2]); err != nil {
		return err
	}
	return v.compactSound(ctx, m, list[len(list)/2:])
}

// compactTogether empties segments with one manifest, as background work. Coded data stays coded.
func (v *Volume) compactTogether(ctx context.Context, m onMedium, list []medium.Victim) error {
	from, release := v.reclaim.claim(list)
	defer release()
	if len(from) == 0 {
		return nil
	}
	v.reclaim.working.Add(1)
	defer v.reclaim.working.Add(-1)
	_, err := v.compactWith(qos.WithPacer(ctx, passPacer{v}), from, func(ctx context.Context, cargo []medium.Cargo) error {
		if list[0].Lane == catalog.Shards {
			_, err := m.Encode(ctx, cargo)
			return err
		}
		var runs []medium.Run
		for _, c := range cargo {
			runs = append(runs, c.Live...)
		}
		return m.Reorder(ctx, from, runs, kindData)
	})
	return err
}
