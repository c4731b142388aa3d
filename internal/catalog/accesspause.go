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
}

// PauseAccess records an AccessPause. Call it before the records are restored.
func (c *Catalog) PauseAccess(ctx context.Context, taken time.Time) error {
	_, err := changeRecord(ctx, c, keyAccessPause, nil, func(p *AccessPause, found bool) (bool, error) {
		p.Taken = taken
		return !found, nil
	})
	if err != nil {
		return fmt.Errorf("pause access: %w", err)
	}
	return nil
}

// AccessPaused reports whether there is an AccessPause. Unlike State, it is never older than a record that was read before.
func (c *Catalog) AccessPaused(ctx context.Context) (bool, error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, keyAccessPause)
	if err != nil {
		return false, fmt.Errorf("find out whether access is paused: %w", err)
	}
	return got[0].Mod != 0, nil
}

// ResumeAccess removes the AccessPause, if there is one.
func (c *Catalog) ResumeAccess(ctx context.Context) error {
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
func (c *Catalog) dropShortLived(ctx context.Context) error {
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
