package resp

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
)

// collector reads the loop's statistics when Prometheus asks, so that commands pay nothing for it.
// No label has a name that a client has chosen.
type collector struct {
	s *Server

	connections, accepted, rejected, clients             *prometheus.Desc
	commands, seconds, failures, errors, forwarded, keys *prometheus.Desc
	expired                                              *prometheus.Desc
}

// Collector returns the server's metrics.
func (s *Server) Collector() prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("atoll_redis_"+name, help, labels, nil)
	}
	return &collector{s: s,
		connections: desc("connections", "Redis connections that are open, including those from other servers."),
		accepted:    desc("accepted_total", "Redis connections that were accepted."),
		rejected:    desc("rejected_total", "Redis connections that were closed immediately, for their number or for lack of memory."),
		clients:     desc("clients", "Redis connections that are blocked, subscribed or tracking keys.", "state"),
		commands:    desc("commands_total", "Redis commands that ran at this server, also in scripts and for other servers.", "command"),
		seconds:     desc("command_seconds_total", "Time that these commands ran, from samples, without waiting for durability.", "command"),
		failures:    desc("command_errors_total", "Redis commands that failed or were refused at this server.", "command"),
		errors:      desc("errors_total", "Redis error replies of this server, by their first word; rare ones are \"other\".", "code"),
		forwarded:   desc("forwarded_commands_total", "Redis commands that this server had a remote primary run."),
		keys:        desc("key_lookups_total", "Keys that Redis commands read at this server: hit or miss.", "result"),
		expired:     desc("expired_keys_total", "Keys that expired in the databases that Redis clients use at this server."),
	}
}

// Describe implements prometheus.Collector.
func (m *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.connections, m.accepted, m.rejected, m.clients, m.commands, m.seconds, m.failures, m.errors, m.forwarded, m.keys, m.expired} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (m *collector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(m.s.running, m.s.o.ScrapeTimeout)
	defer cancel()
	list, _ := inLoop(ctx, m.s, m.read) // After an error the list is empty.
	for _, metric := range list {
		out <- metric
	}
}

// read builds the metrics. It runs in the event loop.
func (m *collector) read() (list []prometheus.Metric) {
	gauge := func(d *prometheus.Desc, n int, labels ...string) {
		list = append(list, prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), labels...))
	}
	counter := func(d *prometheus.Desc, n int64, labels ...string) {
		list = append(list, prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...))
	}
	s := m.s
	for key, o := range s.dbs {
		s.countExpired(key, o)
	}
	var keys keyStats
	sum := totals{s.newTally(), s.retired.forwarded}
	sum.here.add(&s.retired.here)
	for _, u := range s.stats {
		sum.add(u)
		keys = keys.plus(u.keys)
	}
	clients := s.l.countClients()
	gauge(m.connections, int(s.count.Load()))
	gauge(m.clients, clients.blocked, "blocked")
	gauge(m.clients, clients.subscribed, "subscribed")
	gauge(m.clients, clients.tracking, "tracking")
	counter(m.accepted, s.total.Load())
	counter(m.rejected, s.rejected)
	counter(m.forwarded, sum.forwarded)
	counter(m.keys, keys.hits, "hit")
	counter(m.keys, keys.misses, "miss")
	counter(m.expired, keys.expired)
	for id, n := range sum.here.commands {
		if name := s.commandsByID[id].name; n.calls+n.rejected > 0 {
			counter(m.commands, n.calls, name)
			counter(m.failures, n.failed+n.rejected, name)
			list = append(list, prometheus.MustNewConstMetric(m.seconds, prometheus.CounterValue, n.time.Seconds(), name))
		}
	}
	other := sum.here.errors
	for _, code := range metricCodes {
		counter(m.errors, sum.here.codes[code], code)
		other -= sum.here.codes[code]
	}
	counter(m.errors, other, "other")
	return list
}
