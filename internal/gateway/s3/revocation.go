package s3

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

var (
	errNoSuchAccessKey = refuse(403, "InvalidAccessKeyId", "The access key does not exist, was revoked or has expired.")
	errDemoted         = accessDenied("The access key's user is no longer an administrator.")
	errGrantEnded      = accessDenied("The bucket has another owner, or its owner has withdrawn or lowered the grant.")
	errNoLongerPublic  = accessDenied("The bucket's owner has ended the public access.")
)

// ground is what allows a request to use a bucket.
type ground int

const (
	byKey ground = iota
	byPolicy
	byACL
)

// reliance is a permission for a bucket that a request has used.
type reliance struct {
	bucket string // relyOn sets this to the bucket's name.
	by     ground
	write  bool // This field belongs to byKey, and the following ones to byPolicy.

	scope   scope
	subject string
}

// heldRights are those of one request.
type heldRights struct {
	mu       sync.Mutex // mu guards the fields below, and is held during an interruption, so that none outlasts the request.
	used     map[reliance]Bucket
	releases []func()
	cancel   context.CancelCauseFunc // It is nil before and after whileAllowed.
	overdue  *time.Timer
}

// allows returns nil if a key and a bucket give a permission.
func (g *Gateway) allows(r reliance, k *Key, b Bucket) error {
	switch {
	case r.by == byPolicy && !b.isPublic(r.scope, r.subject), r.by == byACL && !b.allowsPublicObjects():
		return errNoLongerPublic
	case r.by == byKey && !g.Backend.May(k, b.Owner) && (k.Granted == nil || !k.Granted(b, r.write)):
		return errGrantEnded
	}
	return nil
}

// stillAllows is allows for a later state of the request's key and of the bucket was. A key's own limits never change.
func (q *request) stillAllows(r reliance, was Bucket, k *Key, b Bucket) error {
	b.Version = was.Version
	switch {
	case q.key == nil:
	case k == nil:
		return errNoSuchAccessKey
	case q.key.Admin && !k.Admin:
		return errDemoted
	case r.by == byKey && k.Bucket != "" && b.Owner != was.Owner: // Such a key is limited to one owner's bucket.
		return errGrantEnded
	}
	return q.allows(r, k, b)
}

// relyOn reports whether the request has a permission, and if so holds it to the request's end.
func (q *request) relyOn(b Bucket, r reliance) bool {
	if q.allows(r, q.key, b) != nil {
		return false
	}
	held := &q.rights
	held.mu.Lock()
	defer held.mu.Unlock()
	r.bucket = b.Name
	if was, ok := held.used[r]; ok && was.ID == b.ID {
		return true
	}
	if held.used == nil {
		held.used = map[reliance]Bucket{}
	}
	held.used[r] = b
	if q.Hold != nil && held.cancel != nil {
		check := func(k *Key, now Bucket) error { return q.stillAllows(r, b, k, now) }
		held.releases = append(held.releases, q.Hold(q.key, b, check, q.endAccess))
	}
	return true
}

// confirmKey returns nil if the request's key still allows all that it did. A request calls it after each wait for its
// client, so that it changes nothing once a withdrawal has been acknowledged.
func (q *request) confirmKey(ctx context.Context) error {
	if q.key == nil {
		return nil
	}
	k, err := q.Backend.Key(ctx, q.key.ID)
	switch {
	case errors.Is(err, atoll.ErrNotExist):
		return errNoSuchAccessKey
	case err != nil:
		return err
	case q.key.Admin && !k.Admin:
		return errDemoted
	}
	q.rights.mu.Lock()
	used := maps.Clone(q.rights.used)
	q.rights.mu.Unlock()
	for r, was := range used {
		b, err := q.Backend.Find(ctx, was.Name)
		if errors.Is(err, atoll.ErrNotExist) || err == nil && b.ID != was.ID { // Opening the bucket reports that.
			b, err = was, nil
		}
		if err == nil {
			err = q.stillAllows(r, was, k, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// endAccess cancels the request. If that goes on, it may be waiting for a client that reads slowly.
func (q *request) endAccess(cause error) {
	held := &q.rights
	held.mu.Lock()
	defer held.mu.Unlock()
	if held.cancel == nil || held.overdue != nil {
		return
	}
	held.cancel(cause)
	held.overdue = time.AfterFunc(q.grace, func() {
		held.mu.Lock()
		defer held.mu.Unlock()
		if held.cancel != nil {
			q.interruptWrite()
			held.overdue.Reset(q.grace)
		}
	})
}

// whileAllowed calls run with a context that ends when the request loses a permission on which it relies.
func (q *request) whileAllowed(run func() error) error {
	outer, held := q.ctx, &q.rights
	ctx, cancel := context.WithCancelCause(outer)
	q.ctx, held.cancel = ctx, cancel
	defer func() {
		cancel(nil)
		held.mu.Lock()
		defer held.mu.Unlock()
		for _, release := range held.releases {
			release()
		}
		if held.overdue != nil {
			held.overdue.Stop()
		}
		q.ctx, held.cancel = outer, nil
	}()
	err := run()
	lost := slices.Contains([]error{errNoSuchAccessKey, errDemoted, errGrantEnded, errNoLongerPublic}, context.Cause(ctx))
	if err != nil && lost && !q.committed {
		return context.Cause(ctx)
	}
	return err
}
