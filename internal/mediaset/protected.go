package mediaset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/naming"
)

// manifestLimit bounds the time in which a closed medium's versions are read.
const manifestLimit = 10 * time.Second

// ErrProtected is wrapped by the refusal to purge a medium with a protected version. It is of the kind ErrBusy.
var ErrProtected = fmt.Errorf("is protected: %w", atoll.ErrBusy)

// RefuseProtected returns ErrProtected if a protected version keeps a medium from being purged. That
// does not apply to an unfinished restore, nor to a medium whose manifest cannot be read, because nobody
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

// visibleVersions returns none for a medium whose manifest cannot be read.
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
	if err != nil {
		v.log.Warn("protection of versions not checked", "medium", rec.ID, "err", err)
	}
	return naming.Visible(st), ctx.Err()
}

// Purge deletes a medium in the trash permanently. It returns ErrNotExist if the medium is not there, and
// ErrProtected as RefuseProtected does.
func (v *Set) Purge(ctx context.Context, id atoll.MediumID) (catalog.Medium, error) {
	rec, err := v.cat.Medium(ctx, id)
	if err == nil && rec.State == catalog.MediumTrashed { // An older server may have moved it there unchecked.
		err = v.RefuseProtected(ctx, rec)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return v.cat.PurgeMedium(ctx, id)
}
