package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// The versions that were made since the follower's snapshot arrive in order before the next one, which then
// builds on them, so they share pages as they do at the source. They get one interval for that. All others are
// the backlog, which arrives between snapshots, so that it cannot hold one up.
//
// An unfinished transfer is saved as a hidden, partial version, and not in the mirror's record. It thus
// outlasts other transfers, and no server of an earlier release resumes it from another base (MR11).
const (
	// propIncomplete, on a received snapshot, says that versions may still be missing.
	propIncomplete = propPrefix + "incomplete"
	// A partial version has the IDs of its target and base, and the offset up to which it equals the target.
	propTarget = propPrefix + "target"
	propBase   = propPrefix + "base"
	propOffset = propPrefix + "offset"

	// maxFailures is how many versions may fail before a step gives up on the later ones.
	maxFailures = 4
)

// versionCopier receives versions of one medium during one step.
type versionCopier struct {
	g     *Manager
	m     catalog.Mirror
	index int
	o     *mediaset.Handle
	p     *peer
	src   sourceVersions
	limit uint64    // limit is the source's number of the snapshot. Later versions come with the next one.
	until time.Time // until is when the step stops receiving versions.

	bytes    int64 // bytes counts the data that have arrived.
	complete bool  // complete says that nothing is left to copy.
}

func (g *Manager) newCopier(m catalog.Mirror, index int, o *mediaset.Handle, p *peer) *versionCopier {
	return &versionCopier{g: g, m: m, index: index, o: o, p: p, until: time.Now().Add(receiveTime)}
}

// list reads the source's versions, and applies their marks to those that are here.
func (c *versionCopier) list(ctx context.Context, snapshot string) (err error) {
	c.src, err = c.p.listVersions(ctx, c.m, c.index, snapshot)
	c.limit = c.src[snapshot].GetNumber()
	if err != nil || c.src == nil {
		return err
	}
	if st := c.o.State(); c.applyMarks(&st) {
		if err := c.edit(ctx, func(st *medium.State) { c.applyMarks(st) }); err != nil {
			return err
		}
	}
	return c.followLocks(ctx)
}

func (c *versionCopier) applyMarks(st *medium.State) (changed bool) {
	return c.src.applyMarks(c.tenure(), c.o.ID(), st)
}

// followLocks locks the versions here for as long as the source does, but no longer than this cluster's cap allows.
func (c *versionCopier) followLocks(ctx context.Context) error {
	st, now := c.g.cat.State(), c.g.cat.Clock().Now()
	wanted := c.src.longerLocks(c.o.ID(), c.o.State(), now, now.Add(st.LongestLock()))
	if len(wanted) == 0 {
		return nil
	}
	if err := c.o.Volume().Settled(ctx); err != nil {
		return err
	}
	return c.o.Medium().Lock(ctx, wanted)
}

func (c *versionCopier) edit(ctx context.Context, change func(*medium.State)) error {
	if err := c.o.Volume().Settled(ctx); err != nil {
		return err
	}
	return c.o.Medium().Edit(ctx, func(st *medium.State) error {
		change(st)
		return nil
	})
}

// tenure returns the value of propShared. What an earlier source has listed counts no more after a change of roles, because
// the new source may only have failed to receive it.
func (c *versionCopier) tenure() string { return fmt.Sprint(c.m.ID, "/", c.m.Since.UnixNano()) }

func (c *versionCopier) common() map[string]uint64 { return c.src.common(c.m, c.o.ID(), c.o.State()) }

// missing returns the marked versions that precede the snapshot and are not here, oldest first.
func (c *versionCopier) missing() []*atollv1.Version {
	return slices.DeleteFunc(c.src.missing(c.common()), func(v *atollv1.Version) bool { return v.Number > c.limit })
}

// beforeSnapshot receives the versions that precede the pending snapshot, and then the snapshot from the nearest
// of them. If it returns false and no error, the caller receives the snapshot from its base instead. It drops the
// errors that concern only versions, because afterSnapshot meets and reports them.
func (c *versionCopier) beforeSnapshot(ctx context.Context) (handled bool, err error) {
	pending := c.m.Pending
	resumes := partialOf(c.o, pending.ID) != nil
	if err := c.list(ctx, pending.ID); err != nil || c.src == nil {
		c.complete = err == nil
		if resumes && transient(err) {
			return true, err
		}
		return false, nil
	}
	snapshot, previous := c.src[pending.ID], c.src[pending.Base]
	deadline := c.g.pendingSince(c.m).Add(c.m.Interval)
	c.stopBy(deadline)
	for _, v := range c.missing() {
		if resumes || previous == nil || v.Number < previous.Number {
			continue
		}
		if !time.Now().Before(deadline) { // The snapshot probably has most of the version's data, and is a better base.
			if err := dropPartial(ctx, c.o, func(p *medium.Version) bool { return p.Props[propTarget] == sourceID(v) }); err != nil {
				return true, err
			}
			break
		}
		before := c.bytes
		done, err := c.copyVersion(ctx, v)
		if err != nil && (c.bytes == before || !transient(err)) {
			break
		}
		if !done || c.timeIsUp() {
			return true, err
		}
	}
	c.complete = c.removeDeleted(ctx) == nil && len(c.missing()) == 0
	if base := c.src.nearest(c.common(), snapshot); !resumes && (base == nil || base.Internal) {
		return false, nil
	}
	_, err = c.fetch(ctx, snapshot, snapshotOptions(c.m, c.complete), oneStep())
	if err == nil || transient(err) || errors.Is(err, atoll.ErrNoSpace) {
		return true, err
	}
	return false, nil
}

// afterSnapshot receives for a while the versions that a follower's current snapshot lacks. It removes the
// snapshot's propIncomplete when there are none.
func (g *Manager) afterSnapshot(ctx context.Context, m catalog.Mirror, index int, o *mediaset.Handle) error {
	idle, stop := g.while(ctx, m, func(now catalog.Mirror) bool { return now.Role == catalog.MirrorFollower && now.Pending == nil })
	defer stop()
	err := g.receiveBacklog(idle, m, index, o)
	if idle.Err() != nil { // A snapshot or a promotion goes first.
		return ctx.Err()
	}
	return err
}

func (g *Manager) receiveBacklog(ctx context.Context, m catalog.Mirror, index int, o *mediaset.Handle) error {
	claim := g.opts.Memory.Share(budget.Mirrors).Claim()
	defer claim.Release()
	if err := claim.Wait(ctx, receiveBytes); err != nil {
		return err
	}
	p, err := g.peerOf(m)
	if err != nil {
		return err
	}
	defer p.close()
	c, current := g.newCopier(m, index, o, p), m.VersionOf(m.Current(), o.ID())
	c.stopBy(m.Current().Time.Add(m.Interval))
	if err = c.copyMissing(ctx); errors.Is(err, atoll.ErrNotExist) { // The list may have changed since it was read.
		err = c.copyMissing(ctx)
	}
	// Listings show the size of the working state.
	if err := cmp.Or(err, ingest.DiscardReceived(ctx, o, current)); err != nil || !c.complete {
		return err
	}
	return c.edit(ctx, func(st *medium.State) {
		if v := st.Find(current); v != nil {
			setProp(v, propIncomplete, "")
		}
	})
}

// copyMissing copies missing versions until its time is up. One that fails does not hold up the later ones.
func (c *versionCopier) copyMissing(ctx context.Context) error {
	if err := c.list(ctx, c.m.Current().ID); err != nil || c.src == nil {
		c.complete = err == nil
		return err
	}
	var failures []error
	finished := true
	for _, v := range c.missing() {
		done, err := c.copyVersion(ctx, v)
		if err != nil {
			failures = append(failures, fmt.Errorf("version %.80q: %w", cmp.Or(v.Name, strconv.FormatUint(v.Number, 10)), err))
		}
		if len(failures) == maxFailures || err == nil && !done || c.timeIsUp() {
			finished = false
			break
		}
	}
	var err error
	if finished {
		err = c.removeDeleted(ctx)
	}
	if len(failures) > 0 {
		lacking := len(c.missing())
		return fmt.Errorf("%s lacks %d of the source's versions: %w", naming.Called(c.o.Medium().Info()), lacking, failures[0])
	}
	c.complete = finished && err == nil
	return err
}

// copyVersion receives part of a version. Once it has all, one edit shows the version with its marks.
func (c *versionCopier) copyVersion(ctx context.Context, v *atollv1.Version) (done bool, err error) {
	if !c.hasHeadroom() {
		return false, errNoHeadroom
	}
	id := sourceID(v)
	whole := partialOptions(id, "", math.MaxInt64) // After a crash before the edit, no pages are left to send.
	whole.Time = v.Time.AsTime()
	number, err := c.fetch(ctx, v, whole, func() bool { return !c.timeIsUp() && c.hasHeadroom() })
	if err == nil && number != 0 {
		err = c.edit(ctx, func(st *medium.State) {
			if made := st.Find(number); made != nil {
				made.Flags, made.Props = made.Flags&^medium.FlagInternal, copyProps(v)
				c.applyMarks(st)
			}
		})
		if err == nil {
			err = c.followLocks(ctx)
		}
	}
	// What does not exist may be only the base, which another sync has just replaced. If it is the version, removeDeleted drops the part.
	resumable := transient(err) || errors.Is(err, errNotOffered) || errors.Is(err, atoll.ErrNotExist) || ctx.Err() != nil
	if err == nil && number == 0 || resumable {
		return false, err
	}
	// After a lasting failure the snapshots may need the space.
	return err == nil, cmp.Or(err, dropPartial(ctx, c.o, func(p *medium.Version) bool { return p.Props[propTarget] == id }))
}

// transient reports whether a transfer that has failed is worth resuming soon.
func transient(err error) bool {
	return unanswered(err) || errors.Is(err, atoll.ErrBusy) || errors.Is(err, context.Canceled)
}

// errNotOffered says that a server of an earlier release has answered. The next snapshot tries again.
var errNotOffered = fmt.Errorf("the server does not send versions: %w", atoll.ErrUnsupported)

// fetch receives the pages of a listed version while more is true. If it gets all, it returns the
// number of a new version with the options opts. Otherwise it saves a partial version.
func (c *versionCopier) fetch(ctx context.Context, v *atollv1.Version, opts volume.BackupOptions, more func() bool) (number uint64, err error) {
	id := sourceID(v)
	base, from, offset := c.startOf(v)
	in, err := c.p.openPages(ctx, &atollv1.GetMirrorPagesRequest{
		Name: c.m.Name, Id: c.m.ID, Index: int32(c.index), Snapshot: versionRef(v), Base: versionRef(base), Offset: offset,
	})
	if errors.Is(err, atoll.ErrConflict) {
		return 0, errNotOffered
	}
	if err != nil {
		return 0, err
	}
	defer in.close()
	var lasting uint64 // This version stays until the working state is published or reset.
	if c.m.Pending != nil {
		lasting = c.m.VersionOf(c.m.Snapshot(c.m.Pending.Base), c.o.ID())
	}
	if err := markOverwritten(ctx, c.o, lasting); err != nil {
		return 0, err
	}
	w, err := ingest.WritePages(ctx, c.g.media, c.o.Medium().Info(), in.layout, ingest.WriteOptions{Base: from})
	if err != nil {
		return 0, err
	}
	defer w.Abort()
	if base == nil && from != 0 && offset < in.layout.Size { // The rest may still have the pages of a base that is gone.
		if err := w.Zero(ctx, offset, in.layout.Size-offset); err != nil {
			return 0, err
		}
	}
	at := catalog.MirrorProgress{Offset: offset}
	done, err := in.copyTo(ctx, w, &at, more)
	c.bytes += at.Bytes
	if done {
		made, err := w.Commit(ctx, opts)
		return made.Number, err
	}
	if at.Offset == offset {
		return 0, err
	}
	saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), mediaset.CloseTimeout)
	defer cancel()
	var baseID string
	if base != nil {
		baseID = sourceID(base)
	}
	made, saved := c.o.Volume().Backup(saving, partialOptions(id, baseID, at.Offset))
	if saved == nil {
		saved = dropPartial(saving, c.o, func(p *medium.Version) bool { return p.Props[propTarget] == id && p.Number != made.Number })
	}
	return 0, cmp.Or(err, saved)
}

// startOf says how to receive v: as its differences from base, from an offset on, applied to the local version from.
// A version whose base is gone goes on without one, since each new snapshot could restart it. A snapshot starts again.
func (c *versionCopier) startOf(v *atollv1.Version) (base *atollv1.Version, from uint64, offset int64) {
	if p := partialOf(c.o, sourceID(v)); p != nil {
		base = c.src[p.Props[propBase]]
		offset, err := strconv.ParseInt(p.Props[propOffset], 10, 64)
		if err == nil && (base != nil || p.Props[propBase] == "" || !v.Internal) {
			return base, p.Number, min(offset, p.Size)
		}
	}
	common := c.common()
	if base = c.src.nearest(common, v); base != nil {
		from = common[sourceID(base)]
	}
	return base, from, 0
}

// removeDeleted deletes the versions that the source has deleted, and the parts of those that are not wanted
// any more. A version that is locked, or that a clone, a reader or a copy to a store uses, waits for a later snapshot.
func (c *versionCopier) removeDeleted(ctx context.Context) error {
	wanted := map[string]bool{}
	for _, v := range c.missing() {
		wanted[sourceID(v)] = true
	}
	err := dropPartial(ctx, c.o, func(p *medium.Version) bool { return !wanted[p.Props[propTarget]] && !validID(p.Props[propTarget]) })
	numbers, st := c.src.removed(c.tenure(), c.o.ID(), c.o.State()), c.g.cat.State()
	if err != nil || len(numbers) == 0 || st.DeletionPaused() {
		return err
	}
	pins, err := c.o.Medium().Pins(ctx)
	copied := st.VersionsForRemotes(c.o.ID())
	have, now := c.o.State(), c.g.cat.Clock().Read()
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool {
		v := have.Find(n)
		return pins[n] > 0 || copied[n] || v == nil || v.Lock().Holds(now)
	})
	if err != nil || len(numbers) == 0 {
		return err
	}
	err = c.edit(ctx, func(st *medium.State) {
		for _, n := range numbers {
			if v := st.Find(n); v != nil {
				followProtection(v, false)
			}
		}
	})
	if err != nil {
		return err
	}
	return c.o.Volume().DeleteVersions(ctx, numbers)
}

func partialOptions(target, base string, offset int64) volume.BackupOptions {
	return volume.BackupOptions{Flags: medium.FlagInternal, Props: map[string]string{propTarget: target, propBase: base, propOffset: strconv.FormatInt(offset, 10)}}
}

func isPartial(v *medium.Version) bool {
	return v.Props[propTarget] != "" && v.Flags&(medium.FlagInternal|medium.FlagDeleting) == medium.FlagInternal
}

// partialOf returns the newest partial version of a target, or nil.
func partialOf(o *mediaset.Handle, target string) *medium.Version {
	versions := o.State().Versions
	for i := range slices.Backward(versions) {
		if v := &versions[i]; isPartial(v) && v.Props[propTarget] == target {
			return v
		}
	}
	return nil
}

// dropPartial deletes the partial versions for which drop is true.
func dropPartial(ctx context.Context, o *mediaset.Handle, drop func(*medium.Version) bool) error {
	var numbers []uint64
	versions := o.State().Versions
	for i := range versions {
		if v := &versions[i]; isPartial(v) && drop(v) {
			numbers = append(numbers, v.Number)
		}
	}
	return o.Volume().DeleteVersions(ctx, numbers)
}

// abandoned reports whether no transfer will resume a partial version. Only the ID of a snapshot is a validID.
func abandoned(m catalog.Mirror, p *medium.Version) bool {
	target := p.Props[propTarget]
	return m.Role != catalog.MirrorFollower || validID(target) && target != pendingID(m)
}

// incomplete reports whether a medium has a snapshot but may lack versions that came with it.
func incomplete(o *mediaset.Handle, snapshot string) bool {
	st := o.State()
	v := st.Find(heldBy(o).number(snapshot))
	return v != nil && v.Props[propIncomplete] != ""
}
