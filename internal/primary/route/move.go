package route

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// successorWait bounds how long the next primary may take to answer.
const successorWait = 2 * time.Second

// ServerNamed finds the server that an operator means: by its host, the address of its API,
// its name as a member, or the beginning of its process's id.
// It waits for an unknown one, because the cached state may lack a server that has just joined.
func (rt *Router) ServerNamed(ctx context.Context, text string) (catalog.Process, error) {
	ctx, cancel := context.WithTimeout(ctx, successorWait)
	defer cancel()
	for {
		changed := rt.cat.Changed()
		p, err := rt.cachedServer(text)
		if !errors.Is(err, atoll.ErrNotExist) || ctx.Err() != nil {
			return p, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (rt *Router) cachedServer(text string) (catalog.Process, error) {
	var found []catalog.Process
	var all []string
	for _, p := range rt.cat.State().Processes {
		if p.API == "" {
			continue
		}
		all = append(all, p.API)
		if p.ID.String() == text || p.API == text || p.APIForClients() == text {
			return p, nil
		}
		named := p.Host == text || p.Member == text && text != ""
		if named || len(text) >= 6 && strings.HasPrefix(p.ID.String(), text) {
			found = append(found, p)
		}
	}
	slices.Sort(all)
	hint := "the servers are " + strings.Join(all, ", ")
	switch {
	case text == "":
		return catalog.Process{}, api.WithHint(fmt.Errorf("no server was named: %w", atoll.ErrInvalid), hint)
	case len(found) == 0:
		return catalog.Process{}, api.WithHint(fmt.Errorf("server %q: %w", text, atoll.ErrNotExist), hint)
	case len(found) > 1:
		return catalog.Process{}, api.WithHint(fmt.Errorf("%d servers are named %q: %w", len(found), text, atoll.ErrInvalid), "name one by its address: "+hint)
	}
	return found[0], nil
}

// Move makes successor the primary of a medium that is open here or has no primary.
func (rt *Router) Move(ctx context.Context, rec catalog.Medium, successor catalog.Process, force bool) (*atollv1.Volume, error) {
	return rt.move(ctx, rec, successor, "moved", func() error { return rt.volumes.HandOver(ctx, rec, successor.ID, force) })
}

// move checks that successor answers, calls handOver, and has successor open the medium. The event begins with verb.
func (rt *Router) move(ctx context.Context, rec catalog.Medium, successor catalog.Process, verb string, handOver func() error) (*atollv1.Volume, error) {
	c, err := rt.Client(successor)
	if err != nil {
		return nil, err
	}
	asked, cancel := context.WithTimeout(api.Forwarding(ctx), successorWait)
	_, err = c.Volumes.GetVolume(asked, &atollv1.GetVolumeRequest{Name: rec.Name})
	cancel()
	if err != nil {
		return nil, fmt.Errorf("move %q: server %s (%s) refused it: %w", rec.Name, successor.Host, successor.API, err)
	}
	begun := time.Now()
	if err := handOver(); err != nil {
		return nil, fmt.Errorf("move %q to server %s: %w", rec.Name, successor.Host, err)
	}
	closed := time.Since(begun)
	out, err := c.Volumes.GetVolume(api.Forwarding(ctx), &atollv1.GetVolumeRequest{Name: rec.Name, Open: true})
	if err != nil {
		return nil, fmt.Errorf("%q was closed here, but server %s failed to open it: %w", rec.Name, successor.Host, err)
	}
	rt.log.Info("medium moved", "medium", rec.ID, "name", rec.Name, "to", successor.Host, "closed", closed, "dur", time.Since(begun))
	rt.note(ctx, catalog.Event{Kind: "medium", Text: verb + " to server " + successor.Host + " (" + successor.API + ")", Object: rec.Name, MediumKind: rec.Kind})
	return out, nil
}

// LeaveAll hands the media in use over to other servers, as this one is about to stop. What
// cannot be handed over is closed later.
func (rt *Router) LeaveAll() {
	ctx, cancel := context.WithTimeout(context.Background(), mediaset.StopTimeout)
	defer cancel()
	if _, others := controller.Heir(rt.cat.State(), rt.session().ID(), nil); !others {
		return
	}
	notifyCtx, done := context.WithTimeout(ctx, successorWait)
	if err := rt.session().SetDuty(notifyCtx, catalog.Duty{Leaving: true}); err != nil {
		rt.log.Debug("others not notified that this server leaves", "err", err)
	}
	done()
	rt.handOverUsed(ctx)
}

// HandOverAll hands the media in use over to other servers, and closes the idle ones. It returns how
// many it has handed over, and how many are still open here.
func (rt *Router) HandOverAll(ctx context.Context) (moved, kept int) {
	moved = rt.handOverUsed(ctx)
	for _, o := range rt.volumes.Handles() {
		if ctx.Err() != nil || o.InUse() || !rt.volumes.CloseID(ctx, o.ID()) {
			kept++
		}
	}
	return moved, kept
}

// handOverUsed moves the media in use to the least busy servers, and returns how many have arrived.
func (rt *Router) handOverUsed(ctx context.Context) int {
	id, given := rt.session().ID(), map[atoll.UUID]int64{}
	var moved atomic.Int64
	var wg sync.WaitGroup
	for _, o := range rt.volumes.Handles() {
		used := o.InUse()
		successor, ok := controller.Heir(rt.cat.State(), id, given)
		if !used || !ok {
			continue
		}
		given[successor.ID] += o.Work() + 1
		wg.Go(func() {
			if _, err := rt.Move(ctx, o.Medium().Info(), successor, true); err != nil {
				rt.log.Warn("medium not handed over; once it is closed, any server can open it", "medium", o.ID(), "err", err)
				return
			}
			moved.Add(1)
		})
	}
	wg.Wait()
	return int(moved.Load())
}
