package mediaset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// manifestLimit bounds the time in which a closed medium's versions are read.
const manifestLimit = 10 * time.Second

// ErrProtected is wrapped by the refusal to purge a medium with a protected version. It is of the kind ErrBusy.
var ErrProtected = fmt.Errorf("is protected: %w", atoll.ErrBusy)

// ErrProtectionUnknown is wrapped by the refusal to purge a medium whose versions cannot be read for now.
var ErrProtectionUnknown = fmt.Errorf("may have a protected version, and its disks do not answer: %w", atoll.ErrUnavailable)

// RefuseProtected returns ErrProtected if a protected version keeps a medium from being purged, or ErrProtectionUnknown.
// Neither applies to an unfinished restore, nor to a medium whose manifest is lost, because nobody
// could unprotect their versions.
func (v *Set) RefuseProtected(ctx context.Context, rec catalog.Medium) error {
	if Receiving(rec) {
		return nil
	}
	versions, err := v.visibleVersions(ctx, rec)
	if err != nil {
		return err
	}
	hint := "unprotect it first"
	if rec.State == catalog.MediumTrashed {
		hint = "restore the medium from the trash, and unprotect the version first"
	}
	i := slices.IndexFunc(versions, func(version medium.Version) bool { return version.Flags&medium.FlagProtected != 0 })
	switch {
	case i >= 0:
		return api.WithHint(fmt.Errorf("version %s of %s %w", naming.VersionLabel(versions[i]), naming.Called(rec), ErrProtected), hint)
	case rec.Trash != nil && rec.Trash.Protected:
		return api.WithHint(fmt.Errorf("a version of %s %w", naming.Called(rec), ErrProtected), hint)
	}
	return nil
}

// visibleVersions returns none for a medium whose manifest is lost.
func (v *Set) visibleVersions(ctx context.Context, rec catalog.Medium) ([]medium.Version, error) {
	if o := v.Lookup(rec.ID); o != nil {
		return naming.Visible(o.State()), nil
	}
	head, err := v.cat.Head(ctx, rec.ID)
	if errors.Is(err, atoll.ErrCorrupt) {
		return nil, nil
	}
	if err != nil || head.Summary != nil && head.Summary.Versions == 0 {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, manifestLimit)
	defer cancel()
	st, err := medium.StoredState(limited, v.MediumOptions(), rec, head)
	if err == nil {
		return naming.Visible(st), nil
	}
	if !v.manifestLost(ctx, head, err) {
		return nil, api.WithHint(fmt.Errorf("%s %w", naming.Called(rec), ErrProtectionUnknown),
			`bring them back, or give them up: "atoll node remove NODE --lost"`)
	}
	v.log.Warn("protection of versions not checked", "medium", rec.ID, "err", err)
	return nil, nil
}

// manifestLost reports whether the error of reading a head's manifest is final.
func (v *Set) manifestLost(ctx context.Context, head catalog.Head, failure error) bool {
	now, err := v.cat.Head(ctx, head.Medium)
	if err != nil || now.Manifest == nil || *now.Manifest != *head.Manifest { // A primary may have compacted it away.
		return false
	}
	if errors.Is(failure, atoll.ErrCorrupt) || errors.Is(failure, atoll.ErrNotExist) { // All replicas have answered.
		return true
	}
	st := v.cat.State()
	members := st.CopysetOf(head.Manifest.Seg).Nodes
	left := slices.DeleteFunc(slices.Clone(members), func(id atoll.NodeID) bool { return st.Nodes[id].State == catalog.NodeRemoved })
	_, hasLoss := controller.LossOf(st, head.Medium)
	missesRemoved := errors.Is(failure, atoll.ErrUnavailable) && (hasLoss || len(left) < len(members))
	return missesRemoved && controller.OnlyRemovedAreMissing(st)
}

// Purge deletes a medium in the trash permanently. It returns ErrNotExist if the medium is not there,
// catalog.ErrLocked, and the errors of RefuseProtected.
func (v *Set) Purge(ctx context.Context, id atoll.MediumID) (catalog.Medium, error) {
	rec, err := v.cat.Medium(ctx, id)
	if err == nil && rec.State == catalog.MediumTrashed { // An earlier release may have moved it there unchecked.
		if err = v.cat.RefuseLocked(rec); err == nil { // The catalog would refuse too, but only after the manifest was read.
			err = v.RefuseProtected(ctx, rec)
		}
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return v.cat.PurgeMedium(ctx, id)
}
