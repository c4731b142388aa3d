package redis

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium/db"
)

// setSource implements resp.Options.SetSource. The source is in the database's record rather than in its contents, so
// that no clone or restored version has it.
func (s *Frontend) setSource(ctx context.Context, user, name, source string) error {
	r := request(user, name)
	r.Action = auth.Manage
	local, remote, err := s.env.Router.Open(ctx, r)
	if remote != nil {
		err = fmt.Errorf("the database has moved to server %s: %w", remote.Process.Host, atoll.ErrFenced)
	}
	if err != nil {
		return err
	}
	defer local.Leave()
	if local.Open == nil {
		return fmt.Errorf("database %q is a mirror: %w", name, atoll.ErrReadOnly)
	}
	if err := local.Open.Medium().Update(ctx, func(m *catalog.Medium) { settings.ReplicaOf.Set(m, source) }); err != nil {
		return err
	}
	if d, ok := local.Open.Slot().Engine().(*db.DB); ok { // A restore may have replaced local.Engine before the update.
		d.SetSource(source)
	}
	return nil
}
