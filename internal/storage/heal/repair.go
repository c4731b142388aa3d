package heal

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

const (
	// repairLook is the time between looks for damage, and the first pause after an attempt.
	repairLook = time.Second
	// An attempt may read a whole segment, so the pause doubles: up to repairRetryMax, or up to lostRetryMax while no
	// node that is up has the data.
	repairRetryMax = 30 * time.Second
	lostRetryMax   = time.Hour
)

// repairer repairs the replicas that one node knows to be missing or damaged (H10).
type repairer struct {
	refill *refiller      // It copies whole replicas, and never searches.
	live   []atoll.NodeID // These nodes could be asked at the last step.

	mu struct {
		sync.Mutex
		attempts map[atoll.SegmentID]attempt
	}
}

// attempt is the last try to repair a replica that is still damaged.
type attempt struct {
	retry    time.Time
	pause    time.Duration
	err      error // err is nil if the replica waits for its medium's primary.
	obsolete bool  // No medium needs the replica.
}

// repair works until the node is no longer served here.
func (h *Healer) repair(ctx context.Context, id atoll.NodeID, node Node) {
	r := &repairer{refill: &refiller{h: h, id: id, node: node, pacer: &limiter{rate: h.repairRate, users: h.opts.Users}}}
	r.mu.attempts = map[atoll.SegmentID]attempt{}
	h.mu.Lock()
	h.mu.repairers[id] = r
	h.mu.Unlock()
	for ctx = qos.WithPacer(ctx, r.refill.pacer); h.opts.Local()[id] == node; {
		r.step(ctx)
		if retry.Sleep(ctx, repairLook) != nil {
			return
		}
	}
}

// step tries once to repair each replica that is due.
func (r *repairer) step(ctx context.Context) {
	f := r.refill
	st := f.h.opts.Catalog.State()
	if st.Restored != nil || st.Nodes[f.id].Report.ReadOnly { // A failed disk is replaced as a whole.
		return
	}
	due := r.due(st, damagedReplicas(st, f.id, f.node))
	for len(due) > 0 && ctx.Err() == nil {
		n := 1
		for n < len(due) && due[n].Medium == due[0].Medium {
			n++
		}
		r.repairMedium(ctx, due[:n])
		due = due[n:]
	}
	f.lastSealed = nil // The pauses between attempts space these calls.
}

// due selects the damaged replicas whose pause has ended. All pauses end when a node comes or goes.
func (r *repairer) due(st *catalog.State, damaged []atoll.SegmentID) []atoll.SegmentID {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(damaged) == 0 {
		clear(r.mu.attempts)
		return nil
	}
	maps.DeleteFunc(r.mu.attempts, func(seg atoll.SegmentID, _ attempt) bool {
		_, still := slices.BinarySearchFunc(damaged, seg, compare)
		return !still
	})
	live := slices.DeleteFunc(slices.Sorted(maps.Keys(st.Nodes)), func(id atoll.NodeID) bool { return !lives(st, id) })
	if !slices.Equal(live, r.live) {
		r.live = live
		for seg, a := range r.mu.attempts {
			r.mu.attempts[seg] = attempt{err: a.err, obsolete: a.obsolete}
		}
	}
	return slices.DeleteFunc(damaged, func(seg atoll.SegmentID) bool { return time.Now().Before(r.mu.attempts[seg].retry) })
}

// repairMedium repairs some replicas of one medium, and has the medium fenced and sealed if any needs that.
func (r *repairer) repairMedium(ctx context.Context, segs []atoll.SegmentID) {
	f, id := r.refill, segs[0].Medium
	head := f.h.head(ctx, lookup{}, id)
	var recorded []catalog.Sealed
	complete := head == nil // The head and recorded list all that the medium needs.
	if isKnown(head) {
		var err error
		recorded, err = f.h.opts.Sealed(ctx, id)
		complete = err == nil // The damage may be what keeps the manifest from being read.
	}
	var repairs errgroup.Group
	repairs.SetLimit(copiesAtOnce)
	for _, seg := range segs {
		i, sealed := slices.BinarySearchFunc(recorded, seg, func(s catalog.Sealed, seg atoll.SegmentID) int { return compare(s.Seg, seg) })
		unsealed := head != nil && slices.ContainsFunc(head.Unsealed, func(u catalog.Unsealed) bool { return u.Seg == seg })
		if complete && !sealed && !unsealed {
			r.note(seg, attempt{obsolete: true})
			continue
		}
		s := catalog.Sealed{Seg: seg}
		if sealed {
			s = recorded[i]
		}
		repairs.Go(func() error {
			waits, err := r.repairReplica(ctx, s, head.Epoch, unsealed)
			r.note(seg, attempt{err: err})
			if waits {
				return errNeedsPrimary
			}
			return nil
		})
	}
	// An attempt to open a medium in doubt would get in the way of the operator who recovers it.
	_, inDoubt := f.h.opts.Catalog.State().Defects[catalog.DefectKey{Medium: id, Code: catalog.DefectInDoubt}]
	if repairs.Wait() != nil && !inDoubt {
		f.fenceAndSeal(ctx, id)
	}
}

var errNeedsPrimary = errors.New("only the medium's primary can repair the replica")

// repairReplica repairs one replica. s has no length unless the records list it as sealed. waits says that the medium's
// primary has to seal the segment first, or to replace the replica.
func (r *repairer) repairReplica(ctx context.Context, s catalog.Sealed, epoch atoll.Epoch, unsealed bool) (waits bool, err error) {
	f := r.refill
	own, there, err := stream.ReplicaOn(ctx, f.node, s.Seg)
	if err != nil || !there {
		return false, err
	}
	absent := f.node.LostFile(s.Seg) || !own.Damaged && !own.Sealed // A copy may have been interrupted.
	switch {
	case absent && s.Length > 0:
		var j job
		if j, err = f.plan(ctx, s, epoch); err == nil {
			err = f.replicate(ctx, s, j)
		}
		if _, there, _ := stream.ReplicaOn(ctx, f.node, s.Seg); err != nil && !there { // The node no longer knows what it lacks.
			f.h.requestRefill(f.id)
		}
		return errors.Is(err, atoll.ErrFenced), err
	case unsealed && f.node.LostFile(s.Seg): // Without a source, only the operator can give those writes up.
		_, _, err = f.sources(ctx, s.Seg, func(c wire.SegmentInfo) bool { return !c.Damaged })
		return err == nil, err
	case absent && unsealed:
		return true, nil
	}
	_, err = f.h.opts.Nodes.MendCopy(ctx, s.Seg, f.id)
	own, there, _ = stream.ReplicaOn(ctx, f.node, s.Seg)
	return there && own.Damaged && !own.Sealed && err == nil, err // Its end is lost.
}

// note records an attempt. The next step forgets it if the replica is whole.
func (r *repairer) note(seg atoll.SegmentID, a attempt) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, longest := r.mu.attempts[seg], repairRetryMax
	if a.obsolete || errors.Is(a.err, atoll.ErrCorrupt) {
		longest = lostRetryMax
	}
	a.pause = min(max(2*before.pause, repairLook), longest)
	a.retry = time.Now().Add(a.pause)
	r.mu.attempts[seg] = a
	if a.err != nil && before.err == nil && !errors.Is(a.err, context.Canceled) {
		r.refill.h.log.Warn("replica not repaired; retrying", "seg", seg, "node", r.refill.id, "err", a.err)
	}
}

// damagedReplicas lists, in order, what a node knows to be missing or damaged in the copysets of which it is a member.
func damagedReplicas(st *catalog.State, id atoll.NodeID, node Node) []atoll.SegmentID {
	return slices.DeleteFunc(node.Damaged(), func(seg atoll.SegmentID) bool { return !slices.Contains(st.CopysetOf(seg).Nodes, id) })
}

// DamageOf returns what a node's report says of its damage before a Healer runs, or nil.
func DamageOf(st *catalog.State, id atoll.NodeID, node Node) *catalog.Damage {
	return describeDamage(damagedReplicas(st, id, node), nil)
}

// damageOf is DamageOf with what the repairs have found out.
func (h *Healer) damageOf(id atoll.NodeID) *catalog.Damage {
	st, node := h.opts.Catalog.State(), h.opts.Local()[id]
	h.mu.Lock()
	r := h.mu.repairers[id]
	h.mu.Unlock()
	switch {
	case node == nil:
		return nil
	case r == nil:
		return DamageOf(st, id, node)
	}
	damaged := damagedReplicas(st, id, node)
	r.mu.Lock()
	defer r.mu.Unlock()
	return describeDamage(damaged, r.mu.attempts)
}

func describeDamage(damaged []atoll.SegmentID, attempts map[atoll.SegmentID]attempt) *catalog.Damage {
	damaged = slices.DeleteFunc(damaged, func(seg atoll.SegmentID) bool { return attempts[seg].obsolete })
	if len(damaged) == 0 {
		return nil
	}
	d := &catalog.Damage{Replicas: len(damaged), Segments: slices.Clone(damaged[:min(len(damaged), catalog.MaxReportedDamage)])}
	if i := slices.IndexFunc(damaged, func(seg atoll.SegmentID) bool { return attempts[seg].err != nil }); i >= 0 {
		d.Err, _, _ = strings.Cut(attempts[damaged[i]].err.Error(), "\n")
	}
	return d
}
