package remote

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// LeaseTime is how long a lease lasts unless it is renewed.
const LeaseTime = 24 * time.Hour

func (id copyID) leasePrefix() string { return id.medium.under(leasesPrefix) + id.withinMedium() + "-" }

func (id copyID) leaseName(reader uint64) string {
	return fmt.Sprintf("%s%016x", id.leasePrefix(), reader)
}

// Lease takes or renews a reader's lease on a copy. Leases are advisory: Forget ignores them, and
// retention calls Leased first. reader is a random number that identifies the reader.
func (r *Remote) Lease(ctx context.Context, id string, reader uint64) error {
	parsed, err := parseCopyID(id)
	if err != nil {
		return err
	}
	return r.put(ctx, kindMarker, parsed.leaseName(reader), nil)
}

// Release ends a reader's lease, if it has one.
func (r *Remote) Release(ctx context.Context, id string, reader uint64) error {
	parsed, err := parseCopyID(id)
	if err != nil {
		return err
	}
	return r.store.Delete(ctx, parsed.leaseName(reader))
}

// Leased reports whether a copy has a lease. It deletes the expired ones.
func (r *Remote) Leased(ctx context.Context, id string) (bool, error) {
	parsed, err := parseCopyID(id)
	if err != nil {
		return false, err
	}
	p := &pruner{Remote: r, progress: &meter{}}
	return p.expireLeases(ctx, parsed.leasePrefix())
}

// expireLeases deletes the expired leases under a prefix, and reports whether any may remain.
func (p *pruner) expireLeases(ctx context.Context, prefix string) (remain bool, err error) {
	var leases, expired []objstore.Object
	err = p.store.List(ctx, prefix, "", func(o objstore.Object) bool {
		leases = append(leases, o)
		return len(leases) < p.batchPacks
	})
	if err != nil {
		return false, err
	}
	for _, o := range leases {
		old, err := p.older(ctx, o, LeaseTime)
		if err != nil {
			return false, err
		}
		if old {
			expired = append(expired, o)
		}
	}
	return len(expired) < len(leases) || len(leases) == p.batchPacks, p.remove(ctx, expired...)
}
