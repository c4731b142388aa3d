package auth

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// hashWait bounds the wait for a slot in which to hash a password.
const hashWait = 10 * time.Second

// Hashing runs fn, which computes one Argon2 hash, in one of MaxHashing slots. Every hash
// goes through here, because each takes 19 MiB. It returns ErrTimeout if no slot becomes
// free within hashWait.
func (l *Service) Hashing(ctx context.Context, user string, fn func() error) error {
	ctx, cancel := context.WithTimeout(ctx, hashWait)
	defer cancel()
	select {
	case l.hash <- struct{}{}:
		defer func() { <-l.hash }()
		return fn()
	case <-ctx.Done():
		return api.WithHint(fmt.Errorf("hash the password of user %q: too many logins and password changes at a time: %w", user, atoll.ErrTimeout), "retry in a moment")
	}
}

// HashPassword returns the hash to store for a user's new password, or "" if the password is empty.
func (l *Service) HashPassword(ctx context.Context, user, password string) (hash string, err error) {
	if password == "" {
		return "", nil
	}
	err = l.Hashing(ctx, user, func() (err error) {
		hash, err = l.cat.HashPassword(password)
		return err
	})
	return hash, err
}
