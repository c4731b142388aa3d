package member

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// publishRoles records this server's roles in its session. A change of controllers can stall etcd and so end that
// session. The next one may have been opened with the former roles, so publishRoles waits for it.
func (s *Membership) publishRoles(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*atoll.RequestTimeout)
	defer cancel()
	for {
		err := s.session().SetRoles(ctx, s.Roles())
		again := errors.Is(err, atoll.ErrFenced) || errors.Is(err, atoll.ErrTimeout) || errors.Is(err, atoll.ErrUnavailable)
		if !again || retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}
