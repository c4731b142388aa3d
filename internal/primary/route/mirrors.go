package route

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// roleChangeWait is how long after a change of a mirror's role its clients wait instead of being refused.
	roleChangeWait  = 10 * time.Second
	roleChangeRetry = 50 * time.Millisecond
)

// errRoleChanging makes Open try again.
var errRoleChanging = errors.New("the medium's mirror is changing its role")

// awaitRoleChange waits a moment, and returns true, if a promotion or demotion may have caused a
// refusal. The client thus gets the answer of the new role, and not "busy".
func (rt *Router) awaitRoleChange(ctx context.Context, id atoll.MediumID, refusal error) bool {
	if !errors.Is(refusal, atoll.ErrBusy) && !errors.Is(refusal, atoll.ErrReadOnly) {
		return false
	}
	m, ok := rt.cat.State().MirrorOf(id)
	if !ok {
		return false
	}
	m, err := rt.cat.Mirror(ctx, m.Name) // The state may lag.
	if err != nil || m.Current().ID == "" && m.Role != catalog.MirrorDemoting {
		return false
	}
	return time.Since(m.Since).Abs() < roleChangeWait && retry.Sleep(ctx, roleChangeRetry) == nil
}
