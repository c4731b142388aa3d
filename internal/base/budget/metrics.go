package budget

import "github.com/prometheus/client_golang/prometheus"

// Register exports the pool's metrics to reg.
func (p *Pool) Register(reg prometheus.Registerer) {
	gauge := func(name, help string, share Name, value func() int64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{"share": string(share)}},
			func() float64 { return float64(value()) }))
	}
	counter := func(name, help string, share Name, value func() int64) {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{"share": string(share)}},
			func() float64 { return float64(value()) }))
	}
	const (
		used, usedHelp       = "atoll_memory_used_bytes", `Memory in use, by share of the budget; "other" is what no share counts.`
		limit, limitHelp     = "atoll_memory_limit_bytes", "Memory that a share may use now; caches get what the rest leaves."
		waits, waitsHelp     = "atoll_memory_waits_total", "Times that a request waited for memory."
		refused, refusedHelp = "atoll_memory_refusals_total", `Requests refused for lack of memory; under "other", media and connections.`
	)
	for _, s := range p.shares {
		gauge(used, usedHelp, s.name, s.Used)
		gauge(limit, limitHelp, s.name, s.Limit)
		if s.kind == requests {
			gauge("atoll_memory_waiting", "Requests that wait for memory now.", s.name, func() int64 { return int64(s.Waiting()) })
			counter(waits, waitsHelp, s.name, s.waits.Load)
			counter(refused, refusedHelp, s.name, s.refusals.Load)
		}
	}
	gauge(used, usedHelp, "other", p.other.Load)
	gauge(limit, limitHelp, "other", func() int64 { return p.usable })
	counter(refused, refusedHelp, "other", p.refusals.Load)
}
