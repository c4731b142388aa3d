package catalog

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Server a runs a program of level 6 in a cluster of level 5, and each case adds a server b.
func TestUpgradeCountsEveryServer(t *testing.T) {
	const finalize = `run "atoll cluster finalize"`
	const due, lost = "all servers are upgraded, so " + finalize, `; if h2 is lost, remove its nodes and run "atoll certificate revoke b"`
	for name, c := range map[string]struct {
		running     []int // These are the levels of b's processes.
		certificate Certificate
		node        NodeState
		advice      string
	}{
		"none":                    {advice: due},
		"upgraded":                {running: []int{6}, certificate: Certificate{Server: "b"}, advice: due},
		"upgraded and stopped":    {certificate: Certificate{Server: "b", Level: 6}, node: NodeActive, advice: due},
		"revoked":                 {certificate: Certificate{Server: "b", Revoked: time.Now()}, node: NodeRemoved, advice: due},
		"a user":                  {certificate: Certificate{User: "b"}, advice: due},
		"older":                   {running: []int{5}, advice: "upgrade h2 (v), then " + finalize},
		"just gone back":          {running: []int{6, 5}, certificate: Certificate{Server: "b", Level: 6}, advice: "upgrade h2 (v), then " + finalize},
		"stopped, without disks":  {certificate: Certificate{Server: "b", Host: "h2"}, advice: "upgrade h2 (not running), then " + finalize + lost},
		"stopped, with a record":  {certificate: Certificate{Server: "b", Host: "h2", Release: "v", Level: 5}, advice: "upgrade h2 (v, not running), then " + finalize + lost},
		"known only by its nodes": {node: NodeDraining, advice: "upgrade h2 (not running), then " + finalize + lost},
	} {
		st := &State{
			Cluster:      Cluster{Level: 5},
			Processes:    map[atoll.UUID]Process{{}: {Member: "a", Host: "h1", Level: 6}},
			Certificates: map[string]Certificate{"b": c.certificate},
		}
		for i, level := range c.running {
			st.Processes[atoll.UUID{byte(i + 1)}] = Process{Member: "b", Host: "h2", Version: "v", Level: level}
		}
		if c.node != "" {
			st.Nodes = map[atoll.NodeID]Node{1: {Member: "b", Host: "h2", State: c.node}}
		}
		if u := st.Upgrade(); u.To != 6 || u.Due() != (c.advice == due) || u.Advice() != c.advice {
			t.Errorf("%s: %+v: %s", name, u, u.Advice())
		}
		if err := st.RequireLevel(6, "a rule", atoll.ErrVersion); !errors.Is(err, atoll.ErrVersion) || !strings.Contains(err.Error(), c.advice) {
			t.Errorf("%s: %v", name, err)
		}
		st.Cluster.Level = 6
		if u := st.Upgrade(); u.Due() || len(u.Older) > 0 || st.RequireLevel(6, "a rule", atoll.ErrVersion) != nil {
			t.Errorf("%s, finalized: %+v", name, u)
		}
	}
}
