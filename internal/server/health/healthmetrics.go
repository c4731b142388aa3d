package health

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/storage/controller"
)

// healthCollector shows the list of problems at the moment of the scrape.
type healthCollector struct{ s *Monitor }

func healthDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("atoll_"+name, help, labels, nil)
}

func healthDescs() (grade, problems, size, quota *prometheus.Desc) {
	return healthDesc("cluster_health", "1 for the current state of the cluster. Exported by the leader, and by servers without a quorum.", "state"),
		healthDesc("problems", "Entries in the list of problems that this server sees.", "code", "severity"),
		healthDesc("catalog_size_bytes", "Size of the database of the etcd member that this server uses."),
		healthDesc("catalog_quota_bytes", "Size at which this server's etcd member refuses writes.")
}

// Describe implements prometheus.Collector.
func (c healthCollector) Describe(out chan<- *prometheus.Desc) {
	grade, problems, size, quota := healthDescs()
	for _, d := range []*prometheus.Desc{grade, problems, size, quota} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c healthCollector) Collect(out chan<- prometheus.Metric) {
	grade, problems, size, quota := healthDescs()
	gauge := func(d *prometheus.Desc, v int64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), labels...)
	}
	h := c.s.Health()
	if c.s.leads() || !c.s.session().Valid() {
		states := map[controller.Grade]int64{controller.Healthy: 0, controller.Degraded: 0, controller.Critical: 0}
		states[h.Grade] = 1
		for g, v := range states {
			gauge(grade, v, string(g))
		}
	}
	count := map[[2]string]int64{}
	for _, p := range h.Problems {
		count[[2]string{p.Code, string(p.Severity)}]++
	}
	for labels, n := range count {
		gauge(problems, n, labels[:]...)
	}
	c.s.mu.Lock()
	etcd := c.s.mu.etcd
	c.s.mu.Unlock()
	if etcd.Quota > 0 {
		gauge(size, etcd.Size)
		gauge(quota, etcd.Quota)
	}
}
