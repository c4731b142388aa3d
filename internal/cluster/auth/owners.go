package auth

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Login implements api.Logins.
func (l *Service) Login(ctx context.Context, name, password string) (api.Caller, error) {
	wrong := fmt.Errorf("user %q or its password is wrong: %w", name, atoll.ErrDenied)
	u, err := l.cat.User(ctx, name)
	noPassword := err == nil && u.Hash == ""
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) || noPassword {
		err = l.refuse(ctx, &l.unknownNames, name, password)
	} else if err == nil {
		err = l.Verify(ctx, u, password)
	}
	if err == nil {
		_, err = Admit(name, &u)
	}
	if errors.Is(err, atoll.ErrDenied) && !errors.Is(err, ErrPaused) {
		err = wrong
	}
	if err != nil {
		return api.Caller{}, err
	}
	return l.callerOf(u), nil
}

// Now implements api.Logins.
func (l *Service) Now(ctx context.Context, name string) (api.Caller, string, error) {
	u, err := l.cat.User(ctx, name)
	if err == nil && u.Paused {
		return pausedSession(u)
	}
	if err == nil {
		err = suspension(u, atoll.ErrNotExist)
	}
	if err != nil {
		return api.Caller{}, "", err
	}
	return l.callerOf(u), u.Hash, nil
}
