package cluster

import "strings"

// noteReplicaReads records which gateways of the running servers have read from replicas.
func (w *world) noteReplicaReads() {
	for _, m := range filter(w.machines, (*machine).serves) {
		families, _ := m.process.server.Metrics().Gather() // The result has all that could be gathered.
		for _, f := range families {
			gateway, found := strings.CutSuffix(strings.TrimPrefix(f.GetName(), "atoll_"), "_replica_read_bytes_total")
			if found && f.Metric[0].Counter.GetValue() > 0 {
				w.covered("replica read by " + gateway)
			}
		}
	}
}
