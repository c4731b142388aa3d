package catalog

import (
	"context"
	"fmt"
	"time"
)

const keyAccessPause = statePrefix + "access-pause"

// AccessPause says that users, keys and grants have come from an earlier time, and that nobody has reviewed them yet. Some
// may have ended since, so none is accepted while the record exists. Release 0.5.0 ignores it.
type AccessPause struct {
	Taken time.Time `json:"taken"` // The restored records are of this time.
	// Only, if set, limits the pause to the users and keys whose Review it is. The cluster has others of its own.
	Only string `json:"only,omitempty"`
}

// Total reports whether there is a pause, and it applies to everybody.
func (p *AccessPause) Total() bool { return p != nil && p.Only == "" }

func (p *AccessPause) covers(review string) bool {
	return p != nil && (p.Only == "" || p.Only == review)
}

// decodePause returns nil if there is no record. One that cannot be read pauses everybody.
func decodePause(kv KeyValue) *AccessPause {
	if kv.Mod == 0 {
		return nil
	}
	p := new(AccessPause)
	if decode(kv, p) != nil {
		return new(AccessPause)
	}
	return p
}

// setPause notes the pause, or nil, under which the user's record was read.
func (u *User) setPause(p *AccessPause) { u.pause, u.Paused = p, p.covers(u.Review) }

// Paused reports whether the key itself awaited a review when the record of its user was read.
func (k *AccessKey) Paused(u User) bool { return u.pause.covers(k.Review) }

// PauseAccess records an AccessPause, or widens the present one. Call it before the records are restored, and give them
// the Review that it returns. Unless total is set, no others are paused.
func (c *UserRecords) PauseAccess(ctx context.Context, taken time.Time, total bool) (review string, _ error) {
	p, err := c.changeRecord(ctx, keyAccessPause, nil, func(p *AccessPause, found bool) (bool, error) {
		if found && (p.Total() || !total) {
			return false, nil
		}
		if *p = (AccessPause{Taken: taken}); !total {
			p.Only = c.mark()
		}
		return true, nil
	})
	if err != nil {
		return "", fmt.Errorf("pause access: %w", err)
	}
	return p.Only, nil
}

// AccessPaused reports whether there is a total AccessPause. Unlike State, it is never older than a record that was read before.
func (c *UserRecords) AccessPaused(ctx context.Context) (bool, error) {
	p, err := c.readPause(ctx)
	return p.Total(), err
}

func (c *UserRecords) readPause(ctx context.Context) (*AccessPause, error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, keyAccessPause)
	if err != nil {
		return nil, fmt.Errorf("find out whether access is paused: %w", err)
	}
	return decodePause(got[0]), nil
}

// ResumeAccess removes the AccessPause, if there is one.
func (c *UserRecords) ResumeAccess(ctx context.Context) error {
	ctx, done := bound(ctx)
	defer done()
	res, _, err := c.commit(ctx, "", Txn{Then: []Op{{Key: keyAccessPause, Delete: true}}, Read: []string{keyAccessPause}})
	if err != nil {
		return fmt.Errorf("resume access: %w", err)
	}
	if c.State().AccessPause != nil {
		c.await(ctx, res.Rev)
	}
	return nil
}

// dropShortLived deletes the join tokens and the shared secrets of a catalog that went back in time. They may have been
// used up or replaced since, and new ones cost nothing. It spares those that follow another server's MarkReverted.
func (c *Reconciler) dropShortLived(ctx context.Context) error {
	for _, prefix := range []string{tokenPrefix, secretPrefix} {
		kvs, _, err := c.scan(ctx, prefix, "", 0)
		for i := 0; i < len(kvs) && err == nil; i++ {
			_, _, err = c.commit(ctx, "", Txn{If: []Cmp{{Key: keyRestored}}, Then: []Op{{Key: kvs[i].Key, Delete: true}}, Read: []string{kvs[i].Key}})
		}
		if err != nil {
			return fmt.Errorf("drop join tokens and shared secrets: %w", err)
		}
	}
	return nil
}
