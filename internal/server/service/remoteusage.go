package service

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// remoteUsageWait bounds how long a listing waits for the primaries of its media.
const remoteUsageWait = 2 * time.Second

// addRemoteUsage fills in, for a page of media, what only their primaries know. list asks one
// of them for the same page. The figures of a server that does not answer stay absent.
func (b *Backend) addRemoteUsage(ctx context.Context, media []*atollv1.Volume, list func(context.Context, *api.Client) ([]*atollv1.Volume, error)) {
	remote := map[string]*atollv1.Volume{}
	primaries := map[string]bool{}
	for _, v := range media {
		if v.ServedBy != "" && !v.Open {
			remote[v.Id], primaries[v.ServedBy] = v, true
		}
	}
	if len(remote) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, remoteUsageWait)
	defer cancel()
	var mu sync.Mutex
	err := b.router.Others(ctx, func(p catalog.Process, c *api.Client) error {
		if !primaries[p.ID.String()] {
			return nil
		}
		page, err := list(api.Forwarding(ctx), c)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		for _, from := range slices.DeleteFunc(page, func(v *atollv1.Volume) bool { return !v.Open || remote[v.Id].GetServedBy() != p.ID.String() }) {
			copyUsage(remote[from.Id], from)
		}
		return nil
	})
	if err != nil {
		b.log.Debug("usage of some media not known", "err", err)
	}
}

// copyUsage copies what describeOpen and the count of connections gave at the primary.
func copyUsage(v, from *atollv1.Volume) {
	v.Open, v.Epoch, v.SizeBytes = true, from.Epoch, from.SizeBytes
	v.Connections = max(v.Connections, from.Connections) // Clients of this gateway are connected there, too.
	v.MappedBytes, v.LogBytes, v.LiveBytes, v.Segments = from.MappedBytes, from.LogBytes, from.LiveBytes, from.Segments
	v.CodedBytes, v.RawBytes, v.ReclaimableBytes, v.ShortSegments = from.CodedBytes, from.RawBytes, from.ReclaimableBytes, from.ShortSegments
	v.Release, v.Versions, v.Last = from.Release, from.Versions, from.Last
	v.Health = cmp.Or(from.Health, v.Health)
}
