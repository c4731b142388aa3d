package service

import (
	"context"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

const (
	// The sum of what versions hold reads a record of each medium. It is reused for
	// versionBytesReuse times as long as that took, which bounds the catalog's load.
	versionBytesReuse = 100
	versionBytesAge   = time.Minute // The sum is never reused for longer.
	versionBytesWait  = 2 * time.Second
)

// versionBytes is the last sum of what only versions hold.
type versionBytes struct {
	sync.Mutex
	sum   int64
	known bool // The last attempt succeeded.
	until time.Time
}

// GetCapacity implements api.Insight.
func (b *Backend) GetCapacity(ctx context.Context, _ *atollv1.GetCapacityRequest) (*atollv1.GetCapacityResponse, error) {
	versions, stale := b.sumVersionBytes(ctx)
	u := b.cat.State().SpaceUse()
	versions = min(versions, u.Used) // Some versions may be on nodes that are down.
	return &atollv1.GetCapacityResponse{
		TotalBytes: u.Total, UsedBytes: u.Used - versions, VersionBytes: versions, ReclaimableBytes: u.Reclaimable, ReservedBytes: u.Reserved,
		FreeBytes: u.Free, DefaultReplicas: int32(b.defaultReplicas()), Stale: stale, Classes: b.classSpaces(b.cat.State()),
	}, nil
}

func (b *Backend) sumVersionBytes(ctx context.Context) (sum int64, stale bool) {
	last, begun := &b.versionBytes, time.Now()
	last.Lock()
	sum, stale, fresh := last.sum, !last.known, begun.Before(last.until)
	if !fresh { // Others get the old sum meanwhile.
		last.until = begun.Add(versionBytesWait)
	}
	last.Unlock()
	if fresh {
		return sum, stale
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), versionBytesWait) // Others reuse the result.
	defer cancel()
	now, err := b.cat.VersionBytes(ctx)
	last.Lock()
	defer last.Unlock()
	last.known = err == nil
	if !last.known {
		b.log.Debug("space of versions not known", "err", err)
		last.until = time.Now().Add(5 * versionBytesWait)
	} else {
		last.sum, last.until = now, time.Now().Add(min(versionBytesReuse*time.Since(begun), versionBytesAge))
	}
	return last.sum, !last.known
}
