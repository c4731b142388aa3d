package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// A catalog that is restored from a backup takes a mirror's record back in time, but not its media.
// So the two facts on which data depend are properties of the medium's own versions (MR7).
const (
	// propOverwritten says that a transfer has changed the working state since this version.
	propOverwritten = "atoll.mirror-overwritten"
	// propDemoted says that this version has the last writes of a source.
	propDemoted = "atoll.mirror-demoted"
)

// markOverwritten notes that a transfer is about to change the working state. The mark goes on its
// base, which stays until the transfer is published, or else on the newest version.
func markOverwritten(ctx context.Context, o *mediaset.Handle, base uint64) error {
	if have := heldBy(o); base == 0 && len(have) > 0 {
		base = have[len(have)-1].Number
	}
	return editOverwritten(ctx, o, func(v medium.Version) bool { return v.Number == base || isOverwritten(v) })
}

func isOverwritten(v medium.Version) bool {
	return v.Props[propOverwritten] != "" && v.Flags&medium.FlagDeleting == 0
}

// editOverwritten leaves the mark on exactly those versions for which want is true.
func editOverwritten(ctx context.Context, o *mediaset.Handle, want func(medium.Version) bool) error {
	wrong := func(v medium.Version) bool { return v.Flags&medium.FlagDeleting == 0 && want(v) != isOverwritten(v) }
	if !slices.ContainsFunc(o.State().Versions, wrong) {
		return nil
	}
	if err := o.Volume().Settled(ctx); err != nil {
		return err
	}
	return o.Medium().Edit(ctx, func(st *medium.State) error {
		for i := range st.Versions {
			if v := &st.Versions[i]; wrong(*v) {
				props := map[string]string{}
				maps.Copy(props, v.Props)
				delete(props, propOverwritten)
				if want(*v) {
					props[propOverwritten] = "true"
				}
				v.Props = props
			}
		}
		return nil
	})
}

// resetTarget returns the number of the version to which a medium's working state goes back before it
// leaves the role of a follower, or 0 if it stays as it is (MR4).
func resetTarget(m catalog.Mirror, have held, overwritten bool) uint64 {
	promoted := m.Role == catalog.MirrorPromoting || m.Role == catalog.MirrorRemoving && m.Discard
	if number := have.number(m.Current().ID); promoted && number != 0 {
		return number
	}
	resets := promoted || overwritten && m.Role != catalog.MirrorFollower
	if resets && len(have) > 0 { // The record is behind.
		return have[len(have)-1].Number
	}
	return 0
}

// discardReceived resets a medium's working state if resetTarget says so.
func (g *Manager) discardReceived(ctx context.Context, m catalog.Mirror, o *mediaset.Handle, have held) error {
	number := resetTarget(m, have, slices.ContainsFunc(o.State().Versions, isOverwritten))
	if number == 0 {
		return nil
	}
	if err := ingest.DiscardReceived(ctx, o, number); err != nil {
		return err
	}
	return editOverwritten(ctx, o, func(medium.Version) bool { return false })
}

// forgotten reports whether a hidden version has a demoted source's last writes, which the record does
// not know of and would have discarded. current is the number of the medium's current version.
func forgotten(m catalog.Mirror, current uint64, v medium.Version) bool {
	promoted := m.Role == catalog.MirrorPromoting || m.Role == catalog.MirrorRemoving && m.Discard
	discards := m.Role == catalog.MirrorFollower || promoted
	return discards && v.Number > current && v.Props[propDemoted] != "" && v.Flags&(medium.FlagInternal|medium.FlagDeleting) == medium.FlagInternal
}

// keepForgotten shows forgotten versions to users, as a resync does.
func keepForgotten(ctx context.Context, m catalog.Mirror, o *mediaset.Handle) error {
	for _, v := range o.State().Versions {
		if forgotten(m, m.VersionOf(m.Current(), o.ID()), v) {
			if err := reveal(ctx, o, v.Number, keptName(v.Time, v.Props[ingest.PropMirrorSnapshot])); err != nil {
				return err
			}
		}
	}
	return nil
}

// keptName is the name under which users see a snapshot that has changes which the source lacks.
func keptName(made time.Time, snapshot string) string {
	return fmt.Sprintf("diverged-%s-%.4s", made.UTC().Format("20060102-150405"), snapshot)
}
