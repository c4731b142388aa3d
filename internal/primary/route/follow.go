package route

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/controller"
)

const (
	// followSamples is how many samples of the demand are taken in Options.FollowAfter.
	followSamples = 5
	// maxFollowMoves is how many media leave a server at a time to follow their clients.
	maxFollowMoves = 4
	// followMaxStall is the longest that a write may have waited when its medium begins to move.
	followMaxStall = time.Second
)

// following is the state of the rule by which primaries follow their clients (controller/follow.go).
type following struct {
	delay time.Duration // A delay of 0 turns the rule off.
	slots chan struct{} // Each move takes a slot.

	mu      sync.Mutex
	sampled time.Time
	media   map[atoll.MediumID]controller.Following
	moving  map[atoll.MediumID]bool
}

func newFollowing(delay time.Duration) *following {
	return &following{
		delay: delay, slots: make(chan struct{}, maxFollowMoves), sampled: time.Now(),
		media: map[atoll.MediumID]controller.Following{}, moving: map[atoll.MediumID]bool{},
	}
}

// Hold keeps a medium that was moved here on request from following its clients away (O6).
func (rt *Router) Hold(id atoll.MediumID) {
	f := rt.following
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.delay > 0 {
		f.media[id] = f.media[id].Held(time.Now())
	}
}

// MoveAndHold is Move on request. The successor then holds the medium.
func (rt *Router) MoveAndHold(ctx context.Context, rec catalog.Medium, successor catalog.Process, force bool) (*atollv1.Volume, error) {
	out, err := rt.Move(ctx, rec, successor, force)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(api.Forwarding(ctx), atoll.RequestTimeout)
	defer cancel()
	c, err := rt.Client(successor)
	if err == nil { // A move to the primary itself only sets the hold.
		_, err = c.Volumes.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: rec.Name, To: successor.ID.String()})
	}
	if err != nil {
		rt.log.Info("moved medium not held; it may follow its clients", "medium", rec.ID, "err", err)
	}
	return out, nil
}

// followClients samples the demand if that is due, and starts the moves that it calls for.
func (rt *Router) followClients(ctx context.Context, wg *sync.WaitGroup) {
	f := rt.following
	f.mu.Lock()
	defer f.mu.Unlock()
	from, now := f.sampled, time.Now()
	if f.delay == 0 || now.Sub(from) < f.delay/followSamples {
		return
	}
	f.sampled = now
	observed := map[atoll.MediumID]bool{}
	for _, h := range rt.volumes.Handles() {
		requests := h.TakeRequests()
		if requests == nil || f.moving[h.ID()] {
			continue
		}
		observed[h.ID()] = true
		if to := f.observe(h.ID(), controller.Demand{From: from, To: now, Requests: requests}); to != "" {
			f.moving[h.ID()] = true
			wg.Go(func() { f.finish(h.ID(), rt.followTo(ctx, h, to)) })
		}
	}
	for id := range f.media {
		if !observed[id] {
			f.observe(id, controller.Demand{From: from, To: now})
		}
	}
}

// observe applies the rule to one sample. The caller holds f.mu.
func (f *following) observe(id atoll.MediumID, d controller.Demand) (to string) {
	f.media[id], to = f.media[id].Observe(d, f.delay)
	if f.media[id] == (controller.Following{}) {
		delete(f.media, id)
	}
	return to
}

// finish records the outcome of followTo.
func (f *following) finish(id atoll.MediumID, departed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.moving, id)
	if departed {
		f.media[id] = f.media[id].Departed(time.Now())
	}
}

// followTo hands a medium to the server with a member name if that is safe, and reports whether the medium has left.
func (rt *Router) followTo(ctx context.Context, h *mediaset.Handle, member string) (departed bool) {
	select {
	case rt.following.slots <- struct{}{}:
		defer func() { <-rt.following.slots }()
	case <-time.After(rt.following.delay): // The decision is out of date.
		return false
	case <-ctx.Done():
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, mediaset.CloseTimeout+mediaset.OpenTimeout)
	defer cancel()
	rec := h.Medium().Info()
	to, ok := controller.FollowTarget(rt.cat.State(), rt.session().ID(), member, rec)
	if !ok || !reopensEasily(h) {
		return false
	}
	_, err := rt.move(ctx, rec, to, "followed its clients", func() error { return h.HandOverTransparently(ctx, to.ID) })
	if errors.Is(err, atoll.ErrBusy) {
		rt.log.Debug("medium kept from following its clients", "medium", rec.ID, "to", to.Host, "err", err)
	} else if err != nil && ctx.Err() == nil {
		rt.log.Warn("medium not handed over to its clients' server", "medium", rec.ID, "to", to.Host, "err", err)
	}
	return rt.volumes.Lookup(rec.ID) != h
}

// reopensEasily reports whether a medium can write now, and a successor has space for a new segment in each lane.
func reopensEasily(h *mediaset.Handle) bool {
	m := h.Medium()
	space := m.Room()
	return m.Serves() && m.Stalled() < followMaxStall && space.Free >= 2*space.Segment
}
