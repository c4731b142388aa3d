package s3

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

var (
	errNoSuchAccessKey = refuse(403, "InvalidAccessKeyId", "The access key does not exist, was revoked or has expired.")
	errDemoted         = accessDenied("The access key's user is no longer an administrator.")
	errGrantEnded      = accessDenied("The bucket's owner has withdrawn or lowered the grant.")
)

// grantUse is an access to another user's bucket.
type grantUse struct {
	name, owner string
	id          atoll.MediumID
	write       bool
}

func (u grantUse) allowedTo(k *Key) bool {
	return k.Granted != nil && k.Granted(Bucket{Name: u.name, Owner: u.owner, ID: u.id}, u.write)
}

// grantUses are those of one request. Its methods may be called concurrently.
type grantUses struct {
	mu   sync.Mutex
	list []grantUse
}

func (all *grantUses) add(u grantUse) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if !slices.Contains(all.list, u) {
		all.list = append(all.list, u)
	}
}

func (all *grantUses) allowedTo(k *Key) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return !slices.ContainsFunc(all.list, func(u grantUse) bool { return !u.allowedTo(k) })
}

// confirmKey returns nil if the request's key still allows all that it did. A key's own limits never change.
func (q *request) confirmKey(ctx context.Context) error {
	if q.key == nil {
		return nil
	}
	now, err := q.Backend.Key(ctx, q.key.ID)
	switch {
	case errors.Is(err, atoll.ErrNotExist):
		return errNoSuchAccessKey
	case err == nil && q.key.Admin && !now.Admin:
		return errDemoted
	case err == nil && !q.grants.allowedTo(now):
		return errGrantEnded
	}
	return err
}

func keyEnded(err error) bool {
	return err == errNoSuchAccessKey || err == errDemoted || err == errGrantEnded
}

// whileKeyHolds calls run with a context that ends when the request's key does. While the key cannot be looked up, nothing ends.
func (q *request) whileKeyHolds(run func() error) error {
	if q.key == nil {
		return run()
	}
	outer := q.ctx
	ctx, cancel := context.WithCancelCause(outer)
	var (
		mu      sync.Mutex // mu is held during a check, so that none outlasts the request.
		stopped bool
		timer   *time.Timer
	)
	mu.Lock()
	timer = time.AfterFunc(q.recheck, func() {
		mu.Lock()
		defer mu.Unlock()
		if stopped {
			return
		}
		if keyEnded(context.Cause(ctx)) { // The request has not noticed, so it may be waiting for a client that reads slowly.
			q.interruptWrite()
		} else if err := q.confirmKey(ctx); keyEnded(err) {
			cancel(err)
		}
		timer.Reset(q.recheck)
	})
	mu.Unlock()
	defer func() {
		cancel(nil)
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		stopped, q.ctx = true, outer
	}()
	q.ctx = ctx
	err := run()
	if cause := context.Cause(ctx); err != nil && keyEnded(cause) && !q.committed {
		return cause
	}
	return err
}
