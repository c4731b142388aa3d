package quota

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// versionSpace estimates what only the versions of a medium hold: what the medium refers to,
// less what its working state maps. That reads no map. It is too high by the working state's
// map, and for a clone too low by what the working state still shares with the parent.
type versionSpace struct {
	live     int64 // live is the live size from which bytes was computed.
	bytes    int64 // bytes includes all replicas or shards.
	reported int64 // reported is the value that the catalog last received.
}

// update recomputes the estimate from the live bytes at the last checkpoint and the bytes written
// since. It reports whether the result should be sent to the catalog.
func (s *versionSpace) update(o *mediaset.Handle, live, since int64) bool {
	switch {
	case len(o.Volume().Versions()) == 0:
		s.bytes = 0
	case live != s.live || since == 0: // Otherwise the map is ahead of live.
		s.bytes = rawBytes(max(live-o.Volume().Stats().MappedBlocks*atoll.BlockSize, 0), o.Medium().Info().Policy)
	}
	s.live = live
	return max(s.bytes-s.reported, s.reported-s.bytes) >= max(spaceStep, s.bytes/tallyPart) || s.bytes == 0 && s.reported != 0
}

// rawBytes returns what n bytes take on all nodes together.
func rawBytes(n int64, p catalog.Policy) int64 {
	if p.IsCoded() {
		return n / int64(p.Data) * int64(p.Data+p.Parity)
	}
	return n * int64(p.Replicas)
}

// reportTimeout bounds reporting the usage of a closed medium.
const reportTimeout = 2 * time.Second

// Closed implements mediaset.Quota. It records the medium's reclaimable space, and its usage at the last checkpoint.
func (a *Account) Closed(ctx context.Context, failure error) {
	s, o := a.service, a.handle
	if n := o.Volume().Reclaimable(); n >= GarbageBytes {
		if err := s.cat.SetGarbage(ctx, o.ID(), n); err != nil {
			s.opts.Log.Debug("garbage not recorded", "medium", o.ID(), "err", err)
		}
	}
	if failure != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	select {
	case a.lock <- struct{}{}:
		defer func() { <-a.lock }()
	case <-ctx.Done():
		return
	}
	live := o.Medium().LiveBytes()
	if !a.versions.update(o, live, 0) {
		return
	}
	rec, err := s.cat.Medium(ctx, o.ID())
	if err == nil {
		err = s.cat.ReportUsage(ctx, rec, catalog.Usage{Bytes: live, VersionBytes: a.versions.bytes})
	}
	if err != nil {
		s.opts.Log.Debug("space of versions not recorded", "medium", o.ID(), "err", err)
	}
}
