package remote

import (
	"context"
	"slices"
	"time"
)

// An origin is a hidden copy of the version that a clone began as. The clone's first copy builds on
// it, and a restore can tell from it what clones share. No copy needs its origin in order to restore.

// SinceOrigin is what Source.Changes is given for the version of Description.Origin.
const SinceOrigin = "\x00origin"

// originGrace is how long a new origin is kept for the copy that will name it.
const originGrace = time.Hour

// buildOnOrigin makes the copy's origin its base, unless that is gone or its index is damaged.
func (c *copier) buildOnOrigin(ctx context.Context, damaged markers) error {
	origin, err := c.loadCopy(ctx, c.options.Origin)
	if isDamage(err) {
		return nil
	}
	if err == nil && c.id.member().follows(origin.id.member()) && !damaged.anyRun(c.medium, origin.record.Runs) {
		origin.record.Version = SinceOrigin // The parent's names of versions mean nothing to the clone.
		c.base, c.result.Base = origin, SinceOrigin
	}
	return err
}

// expireOrigins deletes the hidden copies that no other reference names.
func (p *pruner) expireOrigins(ctx context.Context, refs []ref) error {
	named := map[string]bool{}
	for _, f := range slices.Backward(refs) { // A reference sorts after its origin.
		rec, err := p.record(ctx, f.Name)
		if isDamage(err) {
			continue
		}
		expired := false
		if err == nil && rec.Hidden && f.stage == stageCopy && !named[f.id.String()] {
			expired, err = p.older(ctx, f.Object, originGrace)
		}
		if expired {
			err = p.removeCopy(ctx, f.id, func() error { return p.remove(ctx, f.Object) })
		}
		if err != nil {
			return err
		}
		named[rec.Origin] = named[rec.Origin] || !expired
	}
	return nil
}
