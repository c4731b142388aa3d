package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Recover fences the copies of all the given segments under epoch, which must be
// the caller's and newer than the one that wrote them, finds their lengths,
// completes the copies that answered, and seals them. The results come in the
// order of the segments; one of length 0 holds nothing and may be dropped. The
// caller records them in the catalog, in one transaction, before it reads or
// writes anything; until then nothing is decided and Recover may be repeated, by
// anyone. ErrUnavailable names the copies that are missing, ErrFenced means that
// a newer owner is at work. It waits for copies whose nodes are busy, for
// atoll.FenceWait when they are silent, and less if their servers are known to be down.
func Recover(ctx context.Context, n *Nodes, segs []catalog.Unsealed, epoch atoll.Epoch) ([]catalog.Sealed, error) {
	return recoverAll(ctx, n, segs, epoch, false)
}

// Force is Recover on an operator's word: of a segment of which nothing is left but one
// copy that was restarted uncleanly, that copy counts. What was acknowledged is in it
// unless its disk lied about what was durable; if it did, the last writes are lost.
func Force(ctx context.Context, n *Nodes, segs []catalog.Unsealed, epoch atoll.Epoch) ([]catalog.Sealed, error) {
	return recoverAll(ctx, n, segs, epoch, true)
}

func recoverAll(ctx context.Context, n *Nodes, segs []catalog.Unsealed, epoch atoll.Epoch, force bool) ([]catalog.Sealed, error) {
	done := make([]catalog.Sealed, len(segs))
	group, ctx := errgroup.WithContext(ctx)
	for i, u := range segs {
		group.Go(func() error {
			var err error
			done[i], err = n.recoverSegment(ctx, u, epoch, force)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return done, nil
}

// recovery is the shell around a recoverCore.
type recovery struct {
	*Nodes
	core  recoverCore
	epoch atoll.Epoch
	peers []wire.Node // nil where unknown
}

func (n *Nodes) recoverSegment(ctx context.Context, u catalog.Unsealed, epoch atoll.Epoch, force bool) (catalog.Sealed, error) {
	sealed := catalog.Sealed{Seg: u.Seg, Lane: u.Lane}
	members, err := n.Members(u.Seg)
	if err != nil {
		return sealed, err
	}
	r := &recovery{Nodes: n, epoch: epoch, peers: make([]wire.Node, len(members))}
	r.core = recoverCore{seg: u.Seg, nodes: members, forced: force, tentative: u.Tentative}
	for i, id := range members {
		r.core.removed[i] = n.State().Nodes[id].State == catalog.NodeRemoved
	}
	if err := r.fence(ctx); err != nil {
		return sealed, err
	}
	r.core.assertLength()
	if r.core.length > 0 {
		if err := r.complete(ctx); err != nil {
			return sealed, err
		}
		sealed.Length = r.core.length
		if sealed.Unverified, err = r.core.conclude(); err != nil {
			return sealed, err
		}
		r.core.assertListed(sealed.Unverified)
	}
	n.noteRead(ctx)
	if force {
		n.log.WarnContext(ctx, "segment recovery forced by an operator", "seg", u.Seg, "epoch", epoch, "len", sealed.Length, "unverified", sealed.Unverified)
	}
	n.log.InfoContext(ctx, "segment recovered", "seg", u.Seg, "epoch", epoch, "len", sealed.Length, "unverified", sealed.Unverified)
	if n.metrics != nil {
		n.metrics.recoveries.Inc()
	}
	return sealed, nil
}

// fenceAnswer is what one copy said to the fence.
type fenceAnswer struct {
	copy int
	tail wire.Tail
	err  error
}

// fence asks all copies, again and again where they cannot be reached, until the
// core has decided.
func (r *recovery) fence(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	answers := make(chan fenceAnswer)
	for i := range r.core.nodes {
		all.Go(func() { r.fenceCopy(ctx, i, answers) })
	}
	look := time.NewTicker(atoll.FenceWait / 8)
	defer look.Stop()
	began := r.now()
	for {
		select {
		case a := <-answers:
			switch {
			case a.err == nil:
				r.core.answered(a.copy, a.tail)
			case errors.Is(a.err, atoll.ErrFenced):
				return fmt.Errorf("recover segment %v under epoch %v: %w", r.core.seg, r.epoch, a.err)
			default:
				r.core.failed(a.copy, a.err)
			}
		case <-look.C:
			r.giveUpDown()
		case <-ctx.Done():
			return fmt.Errorf("recover segment %v: %w: %w", r.core.seg, atoll.ErrTimeout, ctx.Err())
		}
		age := r.now() - began
		busy, mayAnswer := r.judge(age)
		if busy && age >= atoll.FenceWait {
			r.noteRead(ctx)
		}
		r.core.waited = r.core.waited || age >= atoll.FenceWait && !busy
		ok, err := r.core.decide()
		if ok || err != nil && !mayAnswer {
			return err
		}
	}
}

// judge reports whether a replica that has not answered the fence is only busy, so that going on without it would cost a
// repair. mayAnswer is for a replica that is needed, which gets the replica timeout too.
func (r *recovery) judge(age time.Duration) (busy, mayAnswer bool) {
	if age >= wire.MaxQueueTime {
		return false, false
	}
	var answered uint8
	for i := range r.core.nodes {
		if r.core.copies[i].state >= copyAnswered {
			answered |= 1 << i
		}
	}
	slow, _ := r.State().Slow()
	for i, id := range r.core.nodes {
		if r.core.copies[i].state != copySilent {
			continue
		}
		silence := min(age, r.silence(id))
		limit, _ := excused(r.Nodes, r.core.nodes, i, answered, silence)
		busy = busy || silence < max(limit, briefSilence) && !slices.Contains(slow, id)
		mayAnswer = mayAnswer || silence < max(limit, r.replicaTimeout())
	}
	return busy, mayAnswer
}

// giveUpDown counts silent copies as failed whose server has lost its lease: it
// is dead, stopped or cut off, as is likely when its media are being taken over.
// It spares a node that is completing other requests.
func (r *recovery) giveUpDown() {
	st := r.State()
	for i, id := range r.core.nodes {
		if rec, ok := st.Nodes[id]; ok && !rec.Up && r.core.copies[i].state == copySilent && r.silence(id) >= briefSilence {
			r.core.failed(i, fmt.Errorf("node %v is down: %w", id, atoll.ErrUnreachable))
		}
	}
}

// fenceCopy asks one copy until it answers.
func (r *recovery) fenceCopy(ctx context.Context, i int, answers chan<- fenceAnswer) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		a := fenceAnswer{copy: i}
		node, err := r.Node(r.core.nodes[i])
		if a.err = err; err == nil {
			r.peers[i] = node
			a.tail, a.err = node.Fence(ctx, r.core.seg, r.epoch)
		}
		if ctx.Err() != nil {
			return
		}
		select {
		case answers <- a:
		case <-ctx.Done():
			return
		}
		if a.err == nil {
			return
		}
		timer.Reset(50 * time.Millisecond)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
	}
}

// complete brings the copies with evidence to the length and seals them, side by
// side. Which of them succeeded, the core keeps.
func (r *recovery) complete(ctx context.Context) error {
	targets := r.core.targets()
	extendErrs, sealErrs := make([]error, len(targets)), make([]error, len(targets))
	var all sync.WaitGroup
	for k, i := range targets {
		if r.core.copies[i].tail.Sealed {
			continue
		}
		all.Go(func() {
			ctx, cancel := r.whileWorking(ctx, r.core.nodes, i, 2*atoll.RequestTimeout)
			defer cancel()
			extendErrs[k] = r.extend(ctx, i)
			if extendErrs[k] == nil {
				sealErrs[k] = r.peers[i].Seal(ctx, r.core.seg, r.epoch, r.core.length)
			}
		})
	}
	all.Wait()
	for k, i := range targets {
		err := cmp.Or(extendErrs[k], sealErrs[k])
		if errors.Is(err, atoll.ErrFenced) {
			return fmt.Errorf("recover segment %v: %w", r.core.seg, err)
		}
		if err != nil {
			r.log.WarnContext(ctx, "replica not completed", "seg", r.core.seg, "node", r.core.nodes[i], "err", err)
		}
		if extendErrs[k] != nil {
			r.core.failed(i, err)
		} else {
			r.core.sealAnswered(i, err)
		}
	}
	return ctx.Err()
}

// extend copies the batches that a replica lacks.
func (r *recovery) extend(ctx context.Context, i int) error {
	node, c := r.peers[i], &r.core
	if !c.short(i) {
		return nil
	}
	if c.copies[i].tail.Grade == wire.Absent {
		if err := node.Create(ctx, c.seg, r.epoch, sizeFor(c.length)|Reclaim.bits()); err != nil {
			return err
		}
	}
	return r.copyBatches(ctx, c.seg, r.epoch, r.peers[c.source], node, c.lengthOf(i), c.length)
}
