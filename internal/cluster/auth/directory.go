package auth

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Directory returns the directory to which a user is limited, or "" if there is none. A name
// without a record has none. A viewer, who may create nothing anywhere, gets ErrDenied.
func (l *Service) Directory(ctx context.Context, user string) (string, error) {
	u, err := l.cat.User(ctx, user)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return "", nil
	}
	if u.Viewer {
		return "", RefuseViewer(user)
	}
	return u.Directory, err
}
