package mirror

import (
	"context"
	"slices"
	"strconv"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// These are the properties of a partial version.
const (
	propTarget = propPrefix + "target"
	propBase   = propPrefix + "base"
	propOffset = propPrefix + "offset"
)

// partialVersion is the checkpoint of an unfinished transfer: a hidden version that equals the transfer's target up to an
// offset, and its base from there on.
//
// The mirror's record has the progress of only one transfer, that of the pending snapshot from its base, and that one keeps
// its pages in the working state (MR11). A partial version needs neither, so it outlasts other transfers.
type partialVersion struct{ *medium.Version }

// target returns the ID of the version or snapshot that is being received.
func (p partialVersion) target() string { return p.Props[propTarget] }

// base returns the ID of the version or snapshot from which the differences came, or "".
func (p partialVersion) base() string { return p.Props[propBase] }

// offset returns where the transfer resumes.
func (p partialVersion) offset() (int64, error) {
	offset, err := strconv.ParseInt(p.Props[propOffset], 10, 64)
	return min(offset, p.Size), err
}

// ofSnapshot reports whether the target is one of the mirror's snapshots. A version's ID is no validID.
func (p partialVersion) ofSnapshot() bool { return validID(p.target()) }

// abandoned reports whether the mirror's record shows that no transfer will resume p.
func (p partialVersion) abandoned(m catalog.Mirror) bool {
	return m.Role != catalog.MirrorFollower || p.ofSnapshot() && p.target() != pendingID(m)
}

// partialOptions describes a partial version by the IDs of its target and base.
func partialOptions(target, base string, offset int64) volume.BackupOptions {
	props := map[string]string{propTarget: target, propBase: base, propOffset: strconv.FormatInt(offset, 10)}
	return volume.BackupOptions{Flags: medium.FlagInternal, Props: props}
}

// savePartial makes the working state the only partial version of a target, even if ctx has ended. base may be nil.
func savePartial(ctx context.Context, o *mediaset.Handle, target, base *atollv1.Version, offset int64) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), mediaset.CloseTimeout)
	defer cancel()
	targetID, baseID := sourceID(target), ""
	if base != nil {
		baseID = sourceID(base)
	}
	made, err := o.Volume().Backup(ctx, partialOptions(targetID, baseID, offset))
	if err != nil {
		return err
	}
	return dropPartials(ctx, o, func(p partialVersion) bool { return p.target() == targetID && p.Number != made.Number })
}

// partialsOf returns a medium's partial versions, oldest first.
func partialsOf(o *mediaset.Handle) (list []partialVersion) {
	versions := o.State().Versions
	for i := range versions {
		p := partialVersion{&versions[i]}
		if p.target() != "" && p.Flags&(medium.FlagInternal|medium.FlagDeleting) == medium.FlagInternal {
			list = append(list, p)
		}
	}
	return list
}

// findPartial returns the newest partial version of a target.
func findPartial(o *mediaset.Handle, target string) (partialVersion, bool) {
	for _, p := range slices.Backward(partialsOf(o)) {
		if p.target() == target {
			return p, true
		}
	}
	return partialVersion{}, false
}

// dropPartials deletes the partial versions for which drop is true.
func dropPartials(ctx context.Context, o *mediaset.Handle, drop func(partialVersion) bool) error {
	var numbers []uint64
	for _, p := range partialsOf(o) {
		if drop(p) {
			numbers = append(numbers, p.Number)
		}
	}
	return o.Volume().DeleteVersions(ctx, numbers)
}

// dropPartialsOf deletes the partial versions of a target.
func dropPartialsOf(ctx context.Context, o *mediaset.Handle, target string) error {
	return dropPartials(ctx, o, func(p partialVersion) bool { return p.target() == target })
}
