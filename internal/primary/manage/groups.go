package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Versions of media at one point that different servers have open. The server that is
// asked (the coordinator) has each server bring its media to rest: no write runs, none
// is answered. When all are at rest, that is the moment, and it tells all to write their
// versions and go on. A server that hears nothing within two seconds goes on without
// versions, and those that others have made are deleted again.

// part is what one server has of a group.
type part struct {
	owner *route.Remote // nil for this server
	names []string
}

// partition sorts media by the servers that have them, in the order of these: all
// groups bring servers to rest in that order, so that no two wait for each other.
func (vs *Versions) partition(ctx context.Context, recs []catalog.Medium) ([]part, error) {
	var parts []part
	loose := []string{} // open nowhere: whoever is asked first takes them
	for _, rec := range recs {
		n, err := vs.router.ForwardTarget(ctx, rec.ID)
		if err != nil {
			return nil, err
		}
		if n == nil && !vs.media.Has(rec.ID) {
			loose = append(loose, rec.Name)
			continue
		}
		i := slices.IndexFunc(parts, func(p part) bool { return p.process(vs) == (part{owner: n}).process(vs) })
		if i < 0 {
			i, parts = len(parts), append(parts, part{owner: n})
		}
		parts[i].names = append(parts[i].names, rec.Name)
	}
	if len(parts) == 0 {
		parts = []part{{}}
	}
	slices.SortFunc(parts, func(x, y part) int { return strings.Compare(x.process(vs), y.process(vs)) })
	parts[0].names = append(parts[0].names, loose...)
	return parts, nil
}

// process names the server of a part.
func (p part) process(vs *Versions) string {
	if p.owner == nil {
		return vs.session().ID().String()
	}
	return p.owner.Process.ID.String()
}

// createApart makes versions of media that several servers have, at one moment.
func (vs *Versions) createApart(ctx context.Context, parts []part, recs []catalog.Medium, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
	id := mediaset.NewID()
	held := 0
	var err error
	for ; held < len(parts) && err == nil; held++ {
		err = vs.hold(ctx, parts[held], id, r)
	}
	// Whoever was asked is told, also after an end of ctx.
	whole, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
	defer cancel()
	made, err2 := vs.settle(whole, parts[:held], id, err == nil)
	if err = cmp.Or(err, err2); err != nil {
		return nil, errors.Join(err, vs.unmake(whole, made))
	}
	out := &atollv1.CreateVersionResponse{}
	for _, rec := range recs { // in the order that they were named in
		i := slices.IndexFunc(made, func(v *atollv1.Version) bool { return v.MediumId == rec.ID.String() })
		if i < 0 {
			return nil, fmt.Errorf("version of %q was not created: %w", rec.Name, atoll.ErrConflict)
		}
		out.Versions = append(out.Versions, made[i])
	}
	return out, nil
}

// hold brings the media of one server to rest.
func (vs *Versions) hold(ctx context.Context, p part, id string, r *atollv1.CreateVersionRequest) error {
	q := &atollv1.HoldGroupRequest{Id: id, Request: &atollv1.CreateVersionRequest{Media: p.names, Name: r.Name, Memo: r.Memo, Protected: r.Protected, Properties: r.Properties}}
	if p.owner == nil {
		_, err := vs.HoldGroup(ctx, q)
		return err
	}
	_, err := p.owner.Versions.HoldGroup(api.Forwarding(ctx), q)
	return err
}

// settle tells all servers of a group to make their versions, or not to, and returns
// those that were made.
func (vs *Versions) settle(ctx context.Context, parts []part, id string, commit bool) ([]*atollv1.Version, error) {
	var wg sync.WaitGroup
	all, errs := make([]*atollv1.CreateVersionResponse, len(parts)), make([]error, len(parts))
	for i, p := range parts {
		wg.Go(func() {
			q := &atollv1.SettleGroupRequest{Id: id, Make: commit}
			if p.owner == nil {
				all[i], errs[i] = vs.SettleGroup(ctx, q)
				return
			}
			resp, err := p.owner.Versions.SettleGroup(api.Forwarding(ctx), q)
			if errs[i] = err; err == nil {
				all[i] = resp
			}
		})
	}
	wg.Wait()
	var made []*atollv1.Version
	for _, r := range all {
		made = append(made, r.GetVersions()...)
	}
	if !commit {
		return made, nil // what went wrong is known, and this is its echo
	}
	return made, errors.Join(errs...)
}

// unmake deletes versions of a group that is not whole.
func (vs *Versions) unmake(ctx context.Context, made []*atollv1.Version) error {
	// A deletion waits for the version's checkpoint, which may need a node that is down.
	ctx, cancel := context.WithTimeout(ctx, mediaset.SnapshotLimit(len(made)))
	defer cancel()
	var deleting errgroup.Group
	deleting.SetLimit(parallelProbes)
	errs := make([]error, len(made))
	for i, v := range made {
		deleting.Go(func() error {
			name, no := fmt.Sprintf("%s@%d", v.Medium, v.Number), false
			if v.Protected {
				_, errs[i] = vs.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: name, MediumId: v.MediumId, Protected: &no})
			}
			_, err := vs.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: name, MediumId: v.MediumId})
			errs[i] = errors.Join(errs[i], err)
			return nil
		})
	}
	return errors.Join(deleting.Wait(), errors.Join(errs...))
}

// groupSet has the groups for which media of this server are at rest.
type groupSet struct {
	mu  sync.Mutex
	all map[string]*heldGroup
}

// heldGroup is this server's part of a group.
type heldGroup struct {
	rest chan struct{}   // closed when the media are at rest
	make chan bool       // takes the coordinator's word
	done chan struct{}   // closed at the end; then made and err are set
	told chan struct{}   // closed when the coordinator has asked for them
	stop <-chan struct{} // closed when the server stops
	made *atollv1.CreateVersionResponse
	err  error
}

func newGroupSet() *groupSet { return &groupSet{all: map[string]*heldGroup{}} }

func (s *groupSet) add(id string, g *heldGroup) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id == "" || s.all[id] != nil {
		return fmt.Errorf("group %q: %w", id, atoll.ErrInvalid)
	}
	s.all[id] = g
	return nil
}

func (s *groupSet) take(id string) *heldGroup {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.all[id]
	delete(s.all, id)
	return g
}

// heldLife is how long the outcome of a group is kept for a coordinator that is late.
const heldLife = 30 * time.Second

// HoldGroup pauses this server's media of a group, until SettleGroup is called or the time is up.
func (vs *Versions) HoldGroup(ctx context.Context, r *atollv1.HoldGroupRequest) (*atollv1.HoldGroupResponse, error) {
	if r.FlushOnly {
		vs.flushIndexes(ctx, r.GetRequest().GetMedia())
		return &atollv1.HoldGroupResponse{}, nil
	}
	var recs []catalog.Medium
	for _, name := range r.Request.GetMedia() {
		rec, err := naming.Find(ctx, vs.cat, name)
		if err != nil {
			return nil, err
		}
		recs = append(recs, rec)
	}
	if len(recs) == 0 {
		return nil, fmt.Errorf("hold an empty group: %w", atoll.ErrInvalid)
	}
	g := &heldGroup{rest: make(chan struct{}), make: make(chan bool, 1), done: make(chan struct{}), told: make(chan struct{}), stop: vs.stopping}
	if err := vs.groups.add(r.Id, g); err != nil {
		return nil, err
	}
	vs.wg.Go(func() {
		own, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
		defer cancel()
		if g.made, g.err = vs.createVersions(own, recs, r.Request, r.Id, g.hold); g.err == nil {
			_ = vs.awaitReadable(own, recs) // the versions are made in any case
		}
		close(g.done)
		select {
		case <-g.told:
		case <-time.After(heldLife):
		case <-g.stop:
		}
		vs.groups.take(r.Id)
	})
	select {
	case <-g.rest:
		return &atollv1.HoldGroupResponse{}, nil
	case <-g.done:
		if vs.groups.take(r.Id) != nil {
			close(g.told)
		}
		return nil, g.err
	case <-ctx.Done():
		g.say(false)
		return nil, fmt.Errorf("hold group %q: %w", r.Id, atoll.ErrTimeout)
	}
}

// say passes on the coordinator's word; the first one counts.
func (g *heldGroup) say(commit bool) {
	select {
	case g.make <- commit:
	default:
	}
}

// hold keeps the media at rest until the coordinator has said what is to be.
func (g *heldGroup) hold(ctx context.Context) error {
	close(g.rest)
	select {
	case commit := <-g.make:
		if !commit {
			return fmt.Errorf("another server of the group could not take part: %w", atoll.ErrConflict)
		}
		return nil
	case <-g.stop:
		return fmt.Errorf("hold a group: the server is stopping: %w", atoll.ErrClosed)
	case <-ctx.Done():
		return fmt.Errorf("wait for the other servers of the group: %w", atoll.ErrTimeout)
	}
}

// SettleGroup makes or gives up the versions of this server's part of a group.
func (vs *Versions) SettleGroup(ctx context.Context, r *atollv1.SettleGroupRequest) (*atollv1.CreateVersionResponse, error) {
	g := vs.groups.take(r.Id)
	if g == nil {
		return nil, fmt.Errorf("group %q: %w", r.Id, atoll.ErrNotExist)
	}
	close(g.told)
	g.say(r.Make)
	select {
	case <-g.done:
		return g.made, g.err
	case <-ctx.Done():
		return nil, fmt.Errorf("versions of group %q: %w", r.Id, atoll.ErrTimeout)
	}
}
