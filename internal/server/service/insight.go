package service

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/history"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/route"
)

const (
	// The sum of what versions hold reads a record of each medium. It is reused for
	// versionBytesReuse times as long as that took, which bounds the catalog's load.
	versionBytesReuse = 100
	versionBytesAge   = time.Minute // The sum is never reused for longer.
	versionBytesWait  = 2 * time.Second
)

// insightService serves InsightService.
type insightService struct {
	cat          *catalog.Catalog
	media        *mediaset.Set
	router       *route.Router
	policies     *manage.Policies
	gate         *Gate
	calls        route.Forwarder
	rpcs         rpcTable
	logins       *auth.Service
	exports      *export.Service
	stats        *mediastats.Stats
	redis        RedisGateway
	mounts       ClientLister
	session      func() *catalog.Session
	log          *slog.Logger
	version      string
	history      *history.Recorder // API.StartHistory sets this field.
	versionBytes versionBytes
}

// versionBytes is the last sum of what only versions hold.
type versionBytes struct {
	sync.Mutex
	sum   int64
	known bool // The last attempt succeeded.
	until time.Time
}

func (svc *insightService) GetCapacity(ctx context.Context, _ *atollv1.GetCapacityRequest) (*atollv1.GetCapacityResponse, error) {
	versions, stale := svc.sumVersionBytes(ctx)
	u := svc.cat.State().SpaceUse()
	versions = min(versions, u.Used) // Some versions may be on nodes that are down.
	return &atollv1.GetCapacityResponse{
		TotalBytes: u.Total, UsedBytes: u.Used - versions, VersionBytes: versions, ReclaimableBytes: u.Reclaimable, ReservedBytes: u.Reserved,
		FreeBytes: u.Free, DefaultReplicas: int32(svc.policies.DefaultReplicas()), Stale: stale, Classes: classSpaces(svc.cat.State(), svc.policies.DefaultReplicas()),
	}, nil
}

func (svc *insightService) sumVersionBytes(ctx context.Context) (sum int64, stale bool) {
	last, begun := &svc.versionBytes, time.Now()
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
	now, err := svc.cat.VersionBytes(ctx)
	last.Lock()
	defer last.Unlock()
	last.known = err == nil
	if !last.known {
		svc.log.Debug("space of versions not known", "err", err)
		last.until = time.Now().Add(5 * versionBytesWait)
	} else {
		last.sum, last.until = now, time.Now().Add(min(versionBytesReuse*time.Since(begun), versionBytesAge))
	}
	return last.sum, !last.known
}
