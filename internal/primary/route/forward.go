package route

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A call about one medium runs at its primary. Another server forwards the call to the primary's API, with
// its member certificate as the credential, and relays the answer or error. A call is forwarded only once:
// the receiver runs it or refuses it.

// ForwardTarget returns the server to forward a medium's call to, as PlaceOf does. It returns nil if this server
// should handle the call, or if the call was already forwarded.
func (rt *Router) ForwardTarget(ctx context.Context, id atoll.MediumID) (*Remote, error) {
	if api.Forwarded(ctx) {
		return nil, nil
	}
	return rt.PlaceOf(ctx, id)
}

// PrimaryOf returns a medium's primary if that is another server, and nil otherwise.
func (rt *Router) PrimaryOf(ctx context.Context, id atoll.MediumID) (*Remote, error) {
	p, err := rt.volumes.PrimaryOf(ctx, id)
	if p == nil {
		return nil, err
	}
	return rt.RemoteOf(*p)
}

// RemoteOf returns another server as one to forward to.
func (rt *Router) RemoteOf(p catalog.Process) (*Remote, error) {
	c, err := rt.Client(p)
	return &Remote{Client: c, Process: p, router: rt}, err
}

// WithPrimary runs call with the result of ForwardTarget. A server refuses a call that arrives during a handover
// as busy, so WithPrimary repeats such a call if the primary has changed.
func WithPrimary[R any](ctx context.Context, rt *Router, id atoll.MediumID, call func(*Remote) (*R, error)) (out *R, err error) {
	primary, err := rt.ForwardTarget(ctx, id)
	if err != nil {
		return nil, err
	}
	err = await.Primary(ctx, false, func() (_ await.Outcome, err error) {
		out, err = call(primary)
		if !errors.Is(err, atoll.ErrBusy) {
			return await.Done, err
		}
		next, lookupErr := rt.ForwardTarget(ctx, id)
		moved := lookupErr == nil && !sameServer(primary, next)
		primary = next
		return await.NotSent.If(moved), err
	})
	return out, err
}

// sameServer compares two results of ForwardTarget.
func sameServer(a, b *Remote) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Process.ID == b.Process.ID
}

// Forward sends a call to the medium's primary. done is false if this server must answer the call itself, as
// when the primary turns out to be dead.
func Forward[R, Q any](ctx context.Context, rt *Router, rec catalog.Medium, procedure string, q *Q) (r *R, done bool, err error) {
	n, err := rt.ForwardTarget(ctx, rec.ID)
	if err != nil {
		return nil, true, err
	}
	return PassTo[R](ctx, rt, n, rec, procedure, q)
}

// PassTo is like Forward, but sends the call to the given server. That is nil for this one.
func PassTo[R, Q any](ctx context.Context, rt *Router, n *Remote, rec catalog.Medium, procedure string, q *Q) (r *R, done bool, err error) {
	if n == nil {
		return nil, false, nil
	}
	release, err := rt.peers.Pace(ctx)
	if err != nil {
		return nil, true, err
	}
	resp, err := api.Invoke[R](api.Forwarding(ctx), n.Client, procedure, q)
	release()
	switch {
	case err == nil:
		return resp, true, nil
	case api.Unsent(err) && rt.died(ctx, n.Process.ID):
		return nil, false, nil
	case errors.Is(err, atoll.ErrUnreachable) && api.Hint(err) == "":
		err = api.WithHint(fmt.Errorf("server %s (%s), the primary of %q: %w", n.Process.Host, n.Process.API, rec.Name, err),
			fmt.Sprintf("if it is dead, another server can take over its media after %s", atoll.LeaseTTL))
	}
	return nil, true, rt.volumes.ExplainBusy(ctx, rec, err)
}

// A call waits for an unreachable primary only until a dead one's lease would have ended. One that
// outlasts this is alive, and the caller needs the error to try another server.
const leaseEndTimeout = atoll.LeaseTTL + time.Second

// died waits for the lease of an unreachable process to end, and reports whether it has ended.
func (rt *Router) died(ctx context.Context, id atoll.UUID) bool {
	return awaitLeaseEnd(ctx, rt.cat, id, func(catalog.Process) bool { return true })
}

// seemsDead reports whether a server has answered neither this one's last probe nor the challenge that followed.
func (rt *Router) seemsDead(p catalog.Process) bool {
	if !p.Challenged {
		return false
	}
	answers, known := rt.Reachable(p)
	return known && !answers
}

// awaitLeaseEnd waits while a process has its lease and is suspected, and reports whether the lease has ended.
// It only follows the catalog's watch, so it costs etcd nothing however many requests wait.
func awaitLeaseEnd(ctx context.Context, cat *catalog.Catalog, id atoll.UUID, suspected func(catalog.Process) bool) bool {
	for deadline := time.Now().Add(leaseEndTimeout); ; {
		changed := cat.Changed()
		p, alive := cat.State().Processes[id]
		if !alive || !suspected(p) {
			return !alive
		}
		select {
		case <-changed:
		case <-time.After(time.Until(deadline)):
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// Others calls do with a client for each other server that is alive, concurrently, and joins their errors.
func (rt *Router) Others(ctx context.Context, do func(catalog.Process, *api.Client) error) error {
	return rt.eachOther(ctx, func(p catalog.Process) error {
		c, err := rt.Client(p)
		if err != nil {
			return err
		}
		return do(p, c)
	})
}

// PollOthers is Others for periodic calls, which must not end the idle state of the links. Each client has a new
// connection, which does not end with the other server's lease, so ctx needs a deadline.
func (rt *Router) PollOthers(ctx context.Context, do func(catalog.Process, *api.Client) error) error {
	return rt.eachOther(ctx, func(p catalog.Process) error {
		c, err := rt.peers.NewClient(p.API)
		if err != nil {
			return err
		}
		defer c.Close()
		return do(p, c)
	})
}

func (rt *Router) eachOther(ctx context.Context, do func(catalog.Process) error) error {
	if api.Forwarded(ctx) {
		return nil
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	for _, p := range rt.cat.State().Processes {
		if p.ID == rt.session().ID() || p.API == "" {
			continue
		}
		wg.Go(func() {
			if err := do(p); err != nil {
				mu.Lock()
				errs = append(errs, fmt.Errorf("server %s (%s): %w", p.Host, p.API, err))
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Target is where a call of the API runs.
type Target struct {
	Medium    catalog.Medium
	Procedure string
	Anywhere  bool // Any server may answer if the primary does not.
}

// Forwarder takes calls of the API to their primaries.
type Forwarder struct {
	Router *Router
	// Find applies the table of calls to a request. It also refuses what is not worth forwarding.
	Find func(ctx context.Context, request any) (Target, error)
}

// AtPrimary is the interceptor of every unary call that runs at a medium's primary. It finds
// the medium by f.Find, and forwards the call, or has local answer it. It sits
// below the transport, so gateways and maintenance in this process go through it, too.
func AtPrimary[Q, R any](ctx context.Context, f Forwarder, q *Q, local func(catalog.Medium) (*R, error)) (*R, error) {
	target, err := f.Find(ctx, q)
	if err != nil {
		return nil, err
	}
	rec := target.Medium
	api.NoteKind(ctx, rec.Name, string(rec.Kind))
	return WithPrimary(ctx, f.Router, rec.ID, func(primary *Remote) (*R, error) {
		out, done, err := PassTo[R](ctx, f.Router, primary, rec, target.Procedure, q)
		if done && member.Unreached(err) && target.Anywhere {
			f.Router.log.Debug("primary of a volume not asked", "medium", rec.ID, "err", err)
			done = false
		}
		if done {
			return out, err
		}
		if out, err = local(rec); rec.Kind != catalog.KindVolume {
			err = naming.Named(err, rec) // The layers below call every medium a volume.
		}
		return out, err
	})
}
