package route

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// giveWayAfter is how long a server must be outranked before its media leave. The reports of
	// one fault arrive one by one, and the first alone can blame the wrong server.
	giveWayAfter = 1500 * time.Millisecond
	// An outranked server gives a medium up unclosed once its writes have stalled for resignAfter,
	// or for resignCutOffAfter if the server reaches few nodes. That costs unflushed writes, so
	// the first limit lets a slow disk pass.
	resignAfter       = 8 * time.Second
	resignCutOffAfter = 2 * time.Second
	// handoverRetry is the pause before a medium that could not leave is tried again.
	handoverRetry = 2 * time.Second
)

// giveWay hands this server's media over whenever another is better connected or has their clients, until ctx ends.
func (rt *Router) giveWay(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var leaving, resigning sync.Map // The keys of both maps are the handles that a goroutine works on.
	for lastFit := time.Now(); nextRound(ctx); {
		rt.followClients(ctx, &wg) // Sharing these rounds spares an idle server another timer.
		links, session := rt.cat.State().Links(), rt.session()
		if !session.Valid() || !links.Outranked(session.ID()) {
			lastFit = time.Now()
		}
		if time.Since(lastFit) < giveWayAfter {
			continue
		}
		start := func(running *sync.Map, h *mediaset.Handle, act func(to *catalog.Process)) {
			if _, busy := running.LoadOrStore(h, true); busy {
				return
			}
			wg.Go(func() {
				defer running.Delete(h)
				if to := links.Better(session.ID(), h.ID(), h.Medium().ReadQuorums()); to != nil {
					act(to)
				}
				_ = retry.Sleep(ctx, handoverRetry)
			})
		}
		maxStall := resignAfter
		if links.ReachesFewNodes(session.ID()) {
			maxStall = resignCutOffAfter
		}
		open := rt.volumes.Handles()
		for i, h := range slices.Concat(open, rt.volumes.Closing()) {
			switch {
			case !h.Medium().Valid():
			case h.Medium().Stalled() >= maxStall:
				start(&resigning, h, func(*catalog.Process) { rt.resign(ctx, h) })
			case i < len(open):
				start(&leaving, h, func(to *catalog.Process) { rt.leave(ctx, h, to) })
			}
		}
	}
}

// leave closes a medium for a better connected server.
func (rt *Router) leave(ctx context.Context, h *mediaset.Handle, to *catalog.Process) {
	ctx, cancel := context.WithTimeout(ctx, mediaset.CloseTimeout)
	defer cancel()
	rec, self := h.Medium().Info(), rt.session().Process()
	var err error
	// One broken port rules a move out, since the probes of the other may not have failed yet.
	if self.Reaches(to.API) && self.Reaches(to.Wire) && rec.State == catalog.MediumLive {
		_, err = rt.Move(ctx, rec, *to, true)
	} else { // The medium's clients find the better server through PlaceOf.
		err = rt.volumes.HandOver(ctx, rec, atoll.UUID{}, true)
	}
	if err != nil {
		rt.log.Debug("medium not handed over to a better connected server", "medium", rec.ID, "to", to.Host, "err", err)
	}
}

// resign gives up a medium that cannot be closed.
func (rt *Router) resign(ctx context.Context, h *mediaset.Handle) {
	if rec := h.Medium().Info(); h.Medium().Resign(ctx) == nil {
		rt.note(ctx, catalog.Event{Kind: "medium", Level: "warn", Object: rec.Name, MediumKind: rec.Kind,
			Text: "given up by server " + rt.session().Process().Host + ", whose writes do not reach the nodes"})
	}
}

// PlaceOf is PrimaryOf for a caller that would open a medium which has no primary. If another server
// is better connected than this one, PlaceOf returns that server, which opens the medium on demand.
func (rt *Router) PlaceOf(ctx context.Context, id atoll.MediumID) (*Remote, error) {
	if primary, err := rt.PrimaryOf(ctx, id); err != nil || primary != nil {
		return primary, err
	}
	links, self := rt.cat.State().Links(), rt.session().ID()
	if !links.Outranked(self) || rt.volumes.IsPrimary(id) {
		return nil, nil
	}
	head, err := rt.cat.Head(ctx, id)
	if err != nil {
		return nil, err
	}
	if head.Process == self && (head.Clean || rt.volumes.Has(id)) {
		return nil, nil // No other server can open the medium before this one has.
	}
	better := links.Better(self, id, head.ReadQuorums(rt.cat.State()))
	if better == nil {
		return nil, nil
	}
	return rt.RemoteOf(*better)
}
