package auth

import (
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// ErrPaused refuses every password, key and certificate, root's too, while there is a catalog.AccessPause.
var ErrPaused = fmt.Errorf("access is paused after a restore, until root runs \"atoll cluster resume\" on a server: %w", atoll.ErrDenied)

// pausedSession is Now while access is paused. Root can get a session only with its token then. The mark ends that session
// with the pause, and those that a password has opened before.
func pausedSession(u catalog.User) (who api.Caller, mark string, err error) {
	if u.Name != catalog.Root {
		return who, "", ErrPaused
	}
	return Trusted().known.Caller(), "paused", nil
}
