package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// The gateway keeps a database open for all of a user's connections, also later ones. That permission rests on two
// records. auth.Service reviews the user's, and this file reviews the database's.

// reviewEvery is how often the permits are compared with their databases' records.
const reviewEvery = time.Second

// permit is the authorization with which the gateway holds a database for a user.
type permit struct {
	request route.Request
	basis   context.Context // This is the lifetime of the account or grant that allowed the request; nil for root.
	end     context.CancelFunc
	rec     catalog.Medium // The request was last allowed for this record. After add, only the review uses it.
}

// permits is the set of permits whose databases the gateway still holds.
type permits struct {
	mu   sync.Mutex
	held map[*permit]struct{}
}

// add puts a database under review until its Leave. A request has opened it, and was allowed for rec.
func (all *permits) add(d resp.Database, r route.Request, rec catalog.Medium) resp.Database {
	p, leave := &permit{request: r, basis: d.Access, rec: rec}, d.Leave
	d.Medium = rec.ID
	d.Access, p.end = context.WithCancel(cmp.Or(p.basis, context.Background()))
	d.Leave = func() {
		all.mu.Lock()
		delete(all.held, p)
		all.mu.Unlock()
		p.end()
		leave()
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.held == nil {
		all.held = map[*permit]struct{}{}
	}
	all.held[p] = struct{}{}
	return d
}

// list returns the permits, and their media without repetitions.
func (all *permits) list() (list []*permit, ids []atoll.MediumID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for p := range all.held {
		list, ids = append(list, p), append(ids, p.rec.ID)
	}
	slices.Sort(ids)
	return list, slices.Compact(ids)
}

// startReview reviews the permits until stop is called, which waits for that to end.
func (s *Frontend) startReview() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for range retry.Every(ctx, reviewEvery) {
			s.review(ctx)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// review authorizes each permit again whose database has got another owner or name, or was removed. It ends none
// while the catalog does not answer, and reads nothing while the gateway holds no database.
func (s *Frontend) review(ctx context.Context) {
	list, ids := s.permits.list()
	records, err := s.env.Catalog.LookUpMedia(ctx, ids)
	if err != nil { // The next review retries, and the health monitor reports the catalog.
		return
	}
	for _, p := range list {
		rec, readable := records[p.rec.ID]
		if !readable {
			continue
		}
		if rec == nil { // A purged medium counts as one in its last owner's trash.
			rec = &catalog.Medium{ID: p.rec.ID, Owner: p.rec.Owner, State: catalog.MediumTrashed}
		}
		if auth.MediumObject(*rec) == auth.MediumObject(p.rec) {
			continue
		}
		switch valid, err := s.stillValid(ctx, p, *rec); {
		case err != nil: // The next review retries.
		case valid:
			p.rec = *rec
		default:
			p.end()
		}
	}
}

// stillValid reports whether a permit's request is allowed for a record, and by the same account or grant as before.
// The permit would not end with another.
func (s *Frontend) stillValid(ctx context.Context, p *permit, rec catalog.Medium) (bool, error) {
	var basis context.Context
	credential := p.request.Credential.OnGrant(func(granted context.Context) { basis = granted })
	who, err := s.env.Auth.Identify(ctx, credential)
	if err == nil {
		err = s.env.Auth.Permit(ctx, who, credential, p.request.Action, naming.KindName(rec.Kind), rec)
	}
	if errors.Is(err, atoll.ErrDenied) || errors.Is(err, atoll.ErrConflict) {
		return false, nil
	}
	return err == nil && basis == p.basis, err
}
