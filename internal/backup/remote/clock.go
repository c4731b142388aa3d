package remote

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// older reports whether an object is older than age, by this host's clock and also by the store's.
// The store is asked for its time at most once in a prune.
func (p *pruner) older(ctx context.Context, o objstore.Object, age time.Duration) (bool, error) {
	if time.Since(o.Modified) <= age {
		return false, nil
	}
	if p.storeTime.IsZero() {
		probe, err := p.probe(ctx)
		if errors.Is(err, atoll.ErrNoSpace) { // The objects that are about to expire may be what has filled the store.
			probe.Modified, err = time.Now(), nil
		}
		if err != nil {
			return false, err
		}
		p.storeTime = probe.Modified // The time stays zero if another prune has deleted the probe.
	}
	return p.storeTime.Sub(o.Modified) > age, nil
}
