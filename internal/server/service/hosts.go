package service

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// DrainHost implements api.Hosts. A call that fails halfway can be repeated.
func (b *Backend) DrainHost(ctx context.Context, r *atollv1.DrainHostRequest) (*atollv1.DrainHostResponse, error) {
	st := b.cat.State()
	if err := checkHost(st, r.Host); err != nil {
		return nil, err
	}
	nodes := controller.HostNodes(st, r.Host)
	var retiring []string
	for _, c := range st.Certificates {
		if c.Retiring && c.Valid() && c.Host == r.Host && r.Cancel {
			retiring = append(retiring, c.Server)
		}
	}
	if len(nodes)+len(retiring) == 0 {
		return nil, fmt.Errorf("host %s has no storage nodes: %w", r.Host, atoll.ErrNotExist)
	}
	if err := controller.MayDrainHost(st, r.Host); err != nil && !r.Cancel {
		return nil, api.WithHint(err, "its nodes are unchanged")
	}
	out := &atollv1.DrainHostResponse{}
	for _, id := range nodes {
		var err error
		if r.Cancel {
			err = b.cat.SetNodeState(ctx, id, catalog.NodeActive)
		} else {
			err = b.cat.DrainNode(ctx, id, 0, r.Remove)
		}
		if err != nil {
			return nil, err
		}
		out.Nodes = append(out.Nodes, uint32(id))
		if server := st.Nodes[id].Member; r.Remove && !r.Cancel && !slices.Contains(retiring, server) {
			retiring = append(retiring, server)
		}
	}
	for _, server := range retiring {
		if err := b.cat.SetRetiring(ctx, server, !r.Cancel, 0); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// checkHost returns ErrNotExist unless a host has a node or a server, running or not.
func checkHost(st *catalog.State, host string) error {
	hosts := map[string]bool{}
	for _, n := range st.Nodes {
		if n.State != catalog.NodeRemoved {
			hosts[n.Host] = true
		}
	}
	for _, c := range st.Certificates {
		if c.Host != "" && c.Valid() {
			hosts[c.Host] = true
		}
	}
	for _, p := range st.Processes {
		hosts[p.Host] = true
	}
	if hosts[host] {
		return nil
	}
	return api.WithHint(fmt.Errorf("host %.253q: %w", host, atoll.ErrNotExist), "the hosts are "+strings.Join(slices.Sorted(maps.Keys(hosts)), ", "))
}
