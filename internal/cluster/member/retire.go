package member

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
)

// A server is retiring once the operator has asked to remove its host's nodes, or has removed it as a controller and
// leaves it nothing else to do. The leader revokes it when it has no role left. It is still a gateway while it runs,
// and a revocation would cost its clients their unflushed writes, so it must have stopped too.

const (
	retireEvery = 2 * time.Second
	// retireAfter tells a server that has stopped from one whose session has lapsed.
	retireAfter = 30 * time.Second
)

// retireWithRole marks a server that is no longer a controller as retiring, unless it has other work. One that is down
// and has nodes counts as lost, until it returns.
func (s *Membership) retireWithRole(ctx context.Context, old *atollv1.Controller) error {
	st := s.cat.State()
	roles := st.RolesOf(old.Id)
	storesNoMore := roles.NodesEver > 0 && (roles.Nodes == 0 || !old.Up)
	if !storesNoMore && !st.Certificates["server/"+old.Id].OnlyController {
		return nil
	}
	return s.cat.SetRetiring(ctx, old.Id, true, 0)
}

// RetireServers revokes the certificates of retired servers while this one leads, until ctx ends.
func (s *Membership) RetireServers(ctx context.Context) {
	var stopped map[string]time.Time // These retired servers have been down since then.
	s.opts.Jobs.Every(ctx, retireEvery, periodic.Job{
		Name: "revoke retired servers", Timeout: atoll.RequestTimeout,
		If:   func() bool { return s.leads() && s.cat.State().Restored == nil },
		Else: func() { stopped = nil },
		Run: func(ctx context.Context) (err error) {
			stopped, err = s.retireDue(ctx, stopped)
			return err
		},
	})
}

// retireDue takes one step for each retiring server. It returns the argument for its next call.
func (s *Membership) retireDue(ctx context.Context, before map[string]time.Time) (stopped map[string]time.Time, err error) {
	st, stopped := s.cat.State(), map[string]time.Time{}
	for _, c := range st.Certificates {
		if !c.Retiring || !c.Valid() {
			continue
		}
		switch roles := st.RolesOf(c.Server); {
		case roles.Running && roles.ActiveNodes > 0: // It has returned, or has got a new node.
			err = errors.Join(err, s.cat.SetRetiring(ctx, c.Server, false, c.Rev))
		case roles.Running || roles.Nodes > 0:
		case before[c.Server].IsZero():
			stopped[c.Server] = time.Now()
		default:
			if stopped[c.Server] = before[c.Server]; time.Since(before[c.Server]) >= retireAfter {
				err = errors.Join(err, s.revokeRetired(ctx, c.Server))
			}
		}
	}
	return stopped, err
}

// revokeRetired revokes a server unless it is a member of etcd.
func (s *Membership) revokeRetired(ctx context.Context, id string) error {
	voters, err := s.Voters(ctx)
	if err != nil || slices.Contains(voters, id) {
		return err
	}
	host := s.cat.State().ServerHost(id)
	if err := s.revokeServer(ctx, id); err != nil {
		return err
	}
	s.note(ctx, catalog.Event{Kind: "security", Text: "certificates revoked, because " + host + " is retired", Object: id})
	return nil
}
