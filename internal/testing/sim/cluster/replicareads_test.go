package cluster

import "strings"

// noteDataPaths records whether the running servers have chained writes, and which gateways have read from replicas.
func (w *world) noteDataPaths() {
	for _, m := range filter(w.machines, (*machine).serves) {
		families, _ := m.process.server.Metrics().Gather() // The result has all that could be gathered.
		for _, f := range families {
			if f.GetName() == "atoll_append_chained_bytes_total" && f.Metric[0].Counter.GetValue() > 0 {
				w.covered("chained write")
			}
			gateway, found := strings.CutSuffix(strings.TrimPrefix(f.GetName(), "atoll_"), "_replica_read_bytes_total")
			if found && f.Metric[0].Counter.GetValue() > 0 {
				w.covered("replica read")
				w.covered("replica read by " + gateway)
			}
		}
	}
}
