package driver

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// maxFrozen is the longest time that a node keeps a volume frozen.
	maxFrozen = 30 * time.Second
	// watchTimeout bounds one watch, which the server ends after 20 s.
	watchTimeout = 40 * time.Second
	thawTimeout  = 10 * time.Second
	// maxFailureText is less than what the server accepts as the reason of a failed freeze.
	maxFailureText = 512
)

// WhileFrozen runs fn while the nodes that use the named media have flushed them and paused their
// writes. It fails with ErrUnavailable if such a node does not. If fn takes longer than 30 s, writes
// resume; a version that it then takes still has all that was written before the call.
func (c *Cluster) WhileFrozen(ctx context.Context, names []string, fn func() error) error {
	id := rand.Text()
	unused := make([]bool, len(names))
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), thawTimeout)
		defer cancel()
		var thaws sync.WaitGroup
		for i, name := range names {
			if !unused[i] {
				// After an error the freeze expires.
				thaws.Go(func() { _, _ = c.API.Volumes.ThawVolume(ctx, &atollv1.ThawVolumeRequest{Name: name, Id: id}) })
			}
		}
		thaws.Wait()
	}()
	freezes, freezing := errgroup.WithContext(ctx)
	for i, name := range names {
		freezes.Go(func() error {
			frozen, err := c.API.Volumes.FreezeVolume(freezing, &atollv1.FreezeVolumeRequest{Name: name, Id: id})
			unused[i] = err == nil && len(frozen.Hosts) == 0
			return err
		})
	}
	if err := freezes.Wait(); err != nil {
		return err
	}
	return fn()
}

// ServeFreezes carries out the freezes of a volume on this node until ctx ends. nodeID must be the
// host of the volume's attachment. It calls the thaw of a successful freeze once: when the freeze is
// over, the cluster cannot be reached or ctx ends, and after 30 s at the latest.
func (c *Cluster) ServeFreezes(ctx context.Context, volumeID, nodeID string, log *slog.Logger, freeze func(context.Context) (thaw func(), err error)) {
	request, thaw, failing := &atollv1.WatchFreezeRequest{Host: nodeID}, func() {}, false
	defer func() { thaw() }()
	for ctx.Err() == nil {
		wanted, err := c.watchFreeze(ctx, volumeID, request)
		if err != nil {
			thaw()
			if !failing && ctx.Err() == nil {
				log.Warn("cannot watch for freezes; retrying", "volume", volumeID, "err", err)
			}
			request, failing = &atollv1.WatchFreezeRequest{Host: nodeID}, true
			_ = retry.Sleep(ctx, time.Second)
			continue
		}
		failing = false
		if wanted == request.Id {
			continue
		}
		thaw()
		request.Id, request.Error = wanted, ""
		if wanted == "" {
			continue
		}
		if thaw, err = freezeWithTimer(ctx, freeze); err != nil {
			request.Error = strings.ToValidUTF8(err.Error()[:min(len(err.Error()), maxFailureText)], "")
		}
	}
}

// watchFreeze makes one watch. It fills in the request's name if that is empty.
func (c *Cluster) watchFreeze(ctx context.Context, volumeID string, request *atollv1.WatchFreezeRequest) (wanted string, err error) {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	if request.Name == "" {
		medium, err := c.Find(ctx, volumeID)
		if err != nil {
			return "", err
		}
		request.Name = medium.Path
	}
	response, err := c.API.Volumes.WatchFreeze(ctx, request)
	return response.GetId(), err
}

// freezeWithTimer freezes for at most maxFrozen. The result may be called repeatedly, also after an error.
func freezeWithTimer(ctx context.Context, freeze func(context.Context) (func(), error)) (func(), error) {
	ctx, cancel := context.WithTimeout(ctx, maxFrozen)
	defer cancel()
	thaw, err := freeze(ctx)
	if err != nil {
		return func() {}, fmt.Errorf("freeze: %w", err)
	}
	if thaw == nil {
		return func() {}, nil
	}
	thaw = sync.OnceFunc(thaw)
	timer := time.AfterFunc(maxFrozen, thaw)
	return func() {
		timer.Stop()
		thaw()
	}, nil
}
