package curve

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/curve"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// Config holds the settings of the Curve gateway.
type Config struct {
	Policy       listen.Policy // Policy says which TCP clients need not prove their user names.
	RootPassword string        // RootPassword applies while the user root has no password.
	AnySizes     bool          // AnySizes allows volume lengths that Curve refuses.
	// These fields mean the same as in curve.Options.
	PreciseOpen, DefaultLimits bool
}

// Frontend serves Curve's calls on the addresses of the control API. It opens no medium: its
// calls become those of the control API, and data go over NBD.
type Frontend struct{ cfg Config }

var _ frontend.Frontend = (*Frontend)(nil)

// New returns a gateway that serves nothing yet.
func New(cfg Config) *Frontend { return &Frontend{cfg} }

// Close implements frontend.Frontend.
func (f *Frontend) Close() error { return nil }

// Start adds the routes for clients of Curve. Their protocol has no bearer token: clients state their user name, and
// must prove it unless the policy trusts them.
func (f *Frontend) Start(_ context.Context, env *frontend.Env) error {
	c := f.cfg
	o := curve.Options{
		Backend: env.Control, Cluster: env.Catalog.State().Cluster.ID.String(), RootPassword: c.RootPassword, Attempt: env.Auth.Attempt,
		PreciseOpen: c.PreciseOpen, DefaultLimits: c.DefaultLimits,
		Servers: func() []string { return gateways(env.Catalog.State()) },
		Log:     env.Log, Metrics: curve.NewMetrics(env.Registry),
	}
	if c.AnySizes {
		o.Sizes = curve.AnySizes()
	}
	g := curve.New(o)
	tcp := g.Distrusting(func(ctx context.Context) error {
		if env.Catalog.State().AccessPause.Total() { // A restored user may have become strict since, and root may have got a password.
			return auth.ErrPaused
		}
		return c.Policy.CheckTrust(ctx)
	})
	for _, path := range []string{"/curve/v1/", "/SnapshotCloneService", "/SnapshotCloneService/"} {
		env.Route(api.Mount{Path: path, TCP: tcp, Unix: g})
	}
	return nil
}

// gateways returns the API addresses of the running gateways.
func gateways(st *catalog.State) (addrs []string) {
	for _, p := range st.Processes {
		if slices.Contains(p.Roles, "gateway") {
			addrs = append(addrs, p.APIForClients())
		}
	}
	slices.Sort(addrs)
	return addrs
}
