package route

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// Copies opens copies in remotes.
type Copies interface {
	// Open returns a view of a copy of that kind. The caller releases it.
	Open(ctx context.Context, name atoll.CopyName, kind catalog.MediumKind) (*mediaset.View, error)
}

// openCopy is Open for a copy in a remote. Only administrators may read one, because its owner may
// be a user of another cluster.
func (rt *Router) openCopy(ctx context.Context, name atoll.CopyName, r Request) (*Local, error) {
	who, err := rt.auth.Identify(ctx, r.Credential)
	if err != nil {
		return nil, err
	}
	if who.Anonymous() {
		return nil, auth.ErrAnonymous
	}
	if err := who.Check(auth.Administer, "copy", r.Name, ""); err != nil {
		return nil, err
	}
	if r.changes() {
		return nil, api.WithHint(fmt.Errorf("%s is a copy in a remote: %w", name, atoll.ErrReadOnly), `"atoll remote restore" makes a medium of it`)
	}
	view, err := rt.copies.Open(ctx, name, r.Kind)
	if err != nil {
		return nil, err
	}
	if r.Kind == catalog.KindVolume {
		rec, _ := view.Describe()
		local := &Local{EngineHandle: mediaset.EngineHandle{Rec: rec, Leave: view.Release}}
		local.Device, local.Info = rt.exports.DeviceOf(view)
		local.Info.Name = r.Name
		local.Info.Changing = true // Even a number can come to mean a copy of another medium.
		return local, nil
	}
	h, err := view.EngineHandle()
	if err != nil {
		return nil, err
	}
	return &Local{EngineHandle: *h}, nil
}

// findCopy is Find for a copy in a remote. The record is not in the catalog.
func (rt *Router) findCopy(ctx context.Context, name atoll.CopyName, r Request) (catalog.Medium, error) {
	local, err := rt.openCopy(ctx, name, r)
	if err != nil {
		return catalog.Medium{}, err
	}
	local.Leave()
	return local.Rec, nil
}
