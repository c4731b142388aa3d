package catalog

import (
	"context"
	"slices"
)

// ServerRoles is what the state shows of a server's roles. It does not show whether a server that is down is a controller.
type ServerRoles struct {
	Running    bool
	Controller bool // It runs as one.
	// These count its nodes: those that are neither removed nor draining, those that are not removed, and all that it has had.
	ActiveNodes, Nodes, NodesEver int
}

// RolesOf returns the roles of the server with an ID.
func (st *State) RolesOf(server string) (r ServerRoles) {
	for _, p := range st.Processes {
		if p.Member == server {
			r.Running, r.Controller = true, r.Controller || slices.Contains(p.Roles, "controller")
		}
	}
	for _, n := range st.Nodes {
		if n.Member != server {
			continue
		}
		r.NodesEver++
		if n.State != NodeRemoved {
			r.Nodes++
		}
		if n.State == NodeActive {
			r.ActiveNodes++
		}
	}
	return r
}

// Retired reports whether a server has lost its last role: it has no node and runs as no controller, and it is either
// retiring, or down since its last node was removed.
func (st *State) Retired(c Certificate) bool {
	if c.Server == "" {
		return false
	}
	r := st.RolesOf(c.Server)
	return r.Nodes == 0 && !r.Controller && (c.Retiring || !r.Running && r.NodesEver > 0)
}

// SetRetiring sets Certificate.Retiring of a server that has a certificate. With rev other than 0, it does nothing if the
// record has changed since.
func (c *TrustRecords) SetRetiring(ctx context.Context, server string, retiring bool, rev int64) error {
	ctx, done := bound(ctx)
	defer done()
	key := certPrefix + (&Certificate{Server: server}).Subject()
	for {
		got, err := c.read(ctx, key)
		if err == nil && (got[0].Mod == 0 || rev != 0 && got[0].Mod != rev) {
			return nil
		}
		var have Certificate
		if err == nil {
			have, err = decodeCertificate(got[0])
		}
		if have.Retiring = retiring; err == nil {
			_, err = c.putStateAt(ctx, key, have.Rev, have)
		}
		if err != errRaced {
			return wrapf(err, "record whether server %s is retiring", server)
		}
	}
}
