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

// Besides the mirror's own snapshots, a follower copies the source's versions that are named, protected or released.
// It receives each as its difference from a version that both clusters have, the base: it resets the medium's working
// state to the base, writes the pages that differ, and makes a version of the result. A copy passes through four states:
//
//	missing  The follower has nothing of it.
//	partial  A step has ended during the transfer, and has saved what it had as a hidden version (partial.go).
//	whole    All pages have arrived, but the version is still hidden.
//	visible  One edit has shown it, with the source's name, memo, protection and release.
//
// The order matters. If each version builds on the one before it, the copies share pages as they do at the source. But
// the snapshot is what a failover needs, and must not wait long (MR12). So there are two phases:
//
//   - beforeSnapshot receives the new versions, those made since the follower's current snapshot, oldest first. It
//     then receives the pending snapshot on top of them. The versions get one interval of the mirror.
//   - afterSnapshot receives all others, the backlog, while no snapshot is pending.
//
// For example, the follower has only snapshot A, and the source has these versions of a medium:
//
//	number  5        10          12        14
//	        "march"  snapshot A  "friday"  snapshot B, pending
//
//  1. A step calls beforeSnapshot, which requests the difference from 10 to 12. The step's time is up at 3 GiB, so
//     "friday" is saved as a partial version with the base A and that offset.
//  2. The next step resumes at 3 GiB, and "friday" becomes whole and visible.
//  3. That step goes on with the difference from 12 to 14. "march" is still missing, so B gets propIncomplete.
//  4. Once all media have B, it is published, and the follower could be promoted.
//  5. The next steps find propIncomplete and call afterSnapshot, which receives "march" and removes the property.
//
// A step remembers nothing but these versions and properties, so any primary can continue after a crash.

const (
	// propIncomplete, on a received snapshot, says that versions may still be missing.
	propIncomplete = propPrefix + "incomplete"
	// maxFailures is how many versions may fail before a step gives up on the later ones.
	maxFailures = 4
)

// versionCopier copies the versions of one medium during one step. This file has the transfers, followversions.go what
// happens to versions that have arrived, and versionlimits.go the limits of time and space.
type versionCopier struct {
	manager *Manager
	mirror  catalog.Mirror
	index   int              // index is the medium's position in the mirror.
	local   *mediaset.Handle // local is the medium in this cluster.
	peer    *peer
	stopAt  time.Time // stopAt is when the step stops receiving versions.

	// refresh sets these.
	source         sourceVersions
	snapshotNumber uint64 // This is the source's number of the snapshot. Later versions come with the next one.

	received int64 // received counts the bytes that have arrived.
	complete bool  // complete says that nothing is left to copy or to delete.
}

func (g *Manager) newCopier(m catalog.Mirror, index int, o *mediaset.Handle, p *peer) *versionCopier {
	return &versionCopier{manager: g, mirror: m, index: index, local: o, peer: p, stopAt: time.Now().Add(receiveTime)}
}

// beforeSnapshot receives the new versions, and then the pending snapshot from the nearest of them. If it returns false
// and no error, the caller receives the snapshot from its base instead. It drops the errors that concern only versions,
// because afterSnapshot meets and reports them.
func (c *versionCopier) beforeSnapshot(ctx context.Context) (handled bool, err error) {
	pending := c.mirror.Pending
	_, snapshotBegun := findPartial(c.local, pending.ID)
	if err := c.refresh(ctx, pending.ID); err != nil || c.source == nil {
		c.complete = err == nil
		if snapshotBegun && transient(err) { // The caller would discard the part that has arrived.
			return true, err
		}
		return false, nil
	}
	due := c.manager.pendingSince(c.mirror).Add(c.mirror.Interval)
	c.stopBy(due)
	if previous := c.source[pending.Base]; previous != nil && !snapshotBegun {
		if endsStep, err := c.copyNewVersions(ctx, previous, due); endsStep {
			return true, err
		}
	}
	c.complete = c.removeDeleted(ctx) == nil && len(c.missing()) == 0

	snapshot := c.source[pending.ID]
	base := c.source.nearest(c.common(), snapshot)
	if buildsOnVersion := base != nil && !base.Internal; !buildsOnVersion && !snapshotBegun {
		return false, nil
	}
	_, err = c.transfer(ctx, snapshot, snapshotOptions(c.mirror, c.complete), oneStep())
	if err == nil || transient(err) || errors.Is(err, atoll.ErrNoSpace) {
		return true, err
	}
	return false, nil
}

// copyNewVersions copies the missing versions that follow the previous snapshot. It returns true if the step ends here,
// and false and no error if the pending snapshot is next: when all have arrived, one fails, or the snapshot is due.
func (c *versionCopier) copyNewVersions(ctx context.Context, previous *atollv1.Version, due time.Time) (endsStep bool, err error) {
	for _, v := range c.missing() {
		if v.Number < previous.Number {
			continue
		}
		if !time.Now().Before(due) { // The snapshot probably has most of the version's data, and is a better base.
			err := dropPartialsOf(ctx, c.local, sourceID(v))
			return err != nil, err
		}
		before := c.received
		done, err := c.copyVersion(ctx, v)
		if worthResuming := c.received != before && transient(err); err != nil && !worthResuming {
			break
		}
		if !done || c.timeIsUp() {
			return true, err
		}
	}
	return false, nil
}

// afterSnapshot receives the backlog for one step, or until a snapshot or a promotion begins.
func (g *Manager) afterSnapshot(ctx context.Context, m catalog.Mirror, index int, o *mediaset.Handle) error {
	idle, stop := g.while(ctx, m, func(now catalog.Mirror) bool { return now.Role == catalog.MirrorFollower && now.Pending == nil })
	defer stop()
	err := g.receiveBacklog(idle, m, index, o)
	if idle.Err() != nil { // An interruption is no failure.
		return ctx.Err()
	}
	return err
}

// receiveBacklog copies missing versions, and removes the current snapshot's propIncomplete when there are none.
func (g *Manager) receiveBacklog(ctx context.Context, m catalog.Mirror, index int, o *mediaset.Handle) error {
	claim := g.opts.Memory.Share(budget.Mirrors).Claim()
	defer claim.Release()
	if err := claim.Wait(ctx, receiveBytes); err != nil {
		return err
	}
	p, err := g.dialer.peerOf(m)
	if err != nil {
		return err
	}
	defer p.close()
	if paid, err := p.pace(ctx, 0, oneStep()); !paid {
		return err
	}
	c, current := g.newCopier(m, index, o, p), m.VersionOf(m.Current(), o.ID())
	c.stopBy(m.Current().Time.Add(m.Interval))
	if err = c.copyMissing(ctx); errors.Is(err, atoll.ErrNotExist) { // The list may have changed since it was read.
		err = c.copyMissing(ctx)
	}
	// The working state goes back to the snapshot even after an error, because listings show its size.
	if err := cmp.Or(err, ingest.DiscardReceived(ctx, o, current)); err != nil || !c.complete {
		return err
	}
	return c.edit(ctx, func(st *medium.State) {
		if v := st.Find(current); v != nil {
			setProp(v, propIncomplete, "")
		}
	})
}

// incomplete reports whether a medium has a snapshot but may lack versions that came with it.
func incomplete(o *mediaset.Handle, snapshot string) bool {
	st := o.State()
	v := st.Find(heldBy(o).number(snapshot))
	return v != nil && v.Props[propIncomplete] != ""
}

// copyMissing copies missing versions until its time is up. One that fails does not hold up the later ones.
func (c *versionCopier) copyMissing(ctx context.Context) error {
	if err := c.refresh(ctx, c.mirror.Current().ID); err != nil || c.source == nil {
		c.complete = err == nil
		return err
	}
	var failures []error
	triedAll := true
	for _, v := range c.missing() {
		done, err := c.copyVersion(ctx, v)
		if err != nil {
			failures = append(failures, fmt.Errorf("version %.80q: %w", cmp.Or(v.Name, strconv.FormatUint(v.Number, 10)), err))
		}
		if leftPartial := err == nil && !done; leftPartial || len(failures) == maxFailures || c.timeIsUp() {
			triedAll = false
			break
		}
	}
	var err error
	if triedAll {
		err = c.removeDeleted(ctx)
	}
	if len(failures) > 0 {
		lacking := len(c.missing())
		return fmt.Errorf("%s lacks %d of the source's versions: %w", naming.Called(c.local.Medium().Info()), lacking, failures[0])
	}
	c.complete = triedAll && err == nil
	return err
}

// common maps the IDs of the versions and snapshots that both clusters have to their numbers here.
func (c *versionCopier) common() map[string]uint64 {
	return c.source.common(c.mirror, c.local.ID(), c.local.State())
}

// missing returns the versions to copy that precede the snapshot and are not visible here, oldest first.
func (c *versionCopier) missing() []*atollv1.Version {
	return slices.DeleteFunc(c.source.missing(c.common()), func(v *atollv1.Version) bool { return v.Number > c.snapshotNumber })
}

// copyVersion receives as much of a version as the step's limits allow, and reports whether it has become visible.
func (c *versionCopier) copyVersion(ctx context.Context, v *atollv1.Version) (done bool, err error) {
	if !c.hasHeadroom() {
		return false, errNoHeadroom
	}
	// A whole version is a partial one with no pages left to send, so a crash before show loses nothing.
	whole := partialOptions(sourceID(v), "", math.MaxInt64)
	whole.Time = v.Time.AsTime()
	number, err := c.transfer(ctx, v, whole, func() bool { return !c.timeIsUp() && c.hasHeadroom() })
	if err == nil && number != 0 {
		err = c.show(ctx, number, v)
	}
	if leftPartial := err == nil && number == 0; leftPartial || resumable(err) || ctx.Err() != nil {
		return false, err
	}
	// The partial versions are of no more use. After a lasting failure, the snapshots may need their space.
	return err == nil, cmp.Or(err, dropPartialsOf(ctx, c.local, sourceID(v)))
}

// transient reports whether a transfer that has failed is worth resuming soon.
func transient(err error) bool {
	return unanswered(err) || errors.Is(err, atoll.ErrBusy) || errors.Is(err, context.Canceled)
}

// resumable reports whether the partial version of a transfer that has failed is worth keeping. What does not exist may be
// only the base, which another sync has just replaced. If it is the version itself, removeDeleted drops the partial one.
func resumable(err error) bool {
	return transient(err) || errors.Is(err, atoll.ErrConflict) || errors.Is(err, atoll.ErrNotExist)
}

// transferStart says where the transfer of a version begins.
type transferStart struct {
	base   *atollv1.Version // The source sends the pages that differ from this version, or all pages if it is nil.
	offset int64            // It sends those from this offset on.
	onto   uint64           // They are written onto this local version, or onto zeros if it is 0.
}

// startOf returns where to resume v, or else begins at the nearest version that both clusters have.
//
// The source may have deleted the base of a partial version. A version then resumes without a base, because each new
// snapshot replaces the last, and could restart it for ever. A snapshot starts again.
func (c *versionCopier) startOf(v *atollv1.Version) transferStart {
	if p, ok := findPartial(c.local, sourceID(v)); ok {
		base := c.source[p.base()]
		restarts := v.Internal && p.base() != "" && base == nil
		if offset, err := p.offset(); err == nil && !restarts {
			return transferStart{base: base, offset: offset, onto: p.Number}
		}
	}
	common := c.common()
	if base := c.source.nearest(common, v); base != nil {
		return transferStart{base: base, onto: common[sourceID(base)]}
	}
	return transferStart{}
}

// transfer receives the pages of a version or snapshot while more is true. If it gets all, it makes a version with opts
// and returns its number. Otherwise it saves what has arrived, also after an error, and returns 0.
func (c *versionCopier) transfer(ctx context.Context, v *atollv1.Version, opts volume.BackupOptions, more func() bool) (number uint64, err error) {
	start := c.startOf(v)
	in, err := c.peer.openPages(ctx, &atollv1.GetMirrorPagesRequest{
		Name: c.mirror.Name, Id: c.mirror.ID, Index: int32(c.index), Snapshot: versionRef(v), Base: versionRef(start.base), Offset: start.offset,
	})
	if err != nil {
		return 0, err
	}
	defer in.close()
	if err := markOverwritten(ctx, c.local, c.pendingBase()); err != nil {
		return 0, err
	}
	w, err := ingest.WritePages(ctx, c.manager.media, c.local.Medium().Info(), in.layout, ingest.WriteOptions{Base: start.onto})
	if err != nil {
		return 0, err
	}
	defer w.Abort()
	// Without a base the source skips holes, where a partial version may still have the pages of a base that is gone.
	if rest := in.layout.Size - start.offset; start.base == nil && start.onto != 0 && rest > 0 {
		if err := w.Zero(ctx, start.offset, rest); err != nil {
			return 0, err
		}
	}
	at := catalog.MirrorProgress{Offset: start.offset}
	done, err := in.copyTo(ctx, w, &at, more)
	c.received += at.Bytes
	if done {
		made, err := w.Commit(ctx, opts)
		return made.Number, err
	}
	if at.Offset == start.offset {
		return 0, err
	}
	return 0, cmp.Or(err, savePartial(ctx, c.local, v, start.base, at.Offset))
}

// pendingBase returns the local number of the pending snapshot's base, or 0. Unlike the base of a transfer, that version
// stays until the working state is published or reset.
func (c *versionCopier) pendingBase() uint64 {
	if c.mirror.Pending == nil {
		return 0
	}
	return c.mirror.VersionOf(c.mirror.Snapshot(c.mirror.Pending.Base), c.local.ID())
}
