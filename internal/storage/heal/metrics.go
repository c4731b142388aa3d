package heal

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Metrics counts what a process copies and evicts. A nil *Metrics counts nothing.
type Metrics struct {
	copies   prometheus.Counter
	failures prometheus.Counter
	bytes    prometheus.Counter
	took     prometheus.Histogram
	evicts   prometheus.Counter
	scrubs   prometheus.Counter
	errors   prometheus.Counter
}

// NewMetrics makes the metrics and registers them with reg.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	m := &Metrics{
		copies:   counter("atoll_heal_copies_total", "Replicas of segments copied to new members of copysets."),
		failures: counter("atoll_heal_failures_total", "Failed attempts to copy a replica."),
		bytes:    counter("atoll_heal_bytes_total", "Bytes copied to new members of copysets."),
		evicts:   counter("atoll_heal_evicted_total", "Replicas removed from nodes that have left their copyset."),
		took: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "atoll_heal_copy_seconds",
			Help: "Time to copy one segment and read it back.", Buckets: prometheus.ExponentialBuckets(0.01, 2, 14)}),
	}
	m.scrubs = counter("atoll_scrub_bytes_total", "Bytes verified by the scrub.")
	m.errors = counter("atoll_scrub_errors_total", "Damaged blocks that the scrub found.")
	reg.MustRegister(m.scrubs, m.errors, m.copies, m.failures, m.bytes, m.took, m.evicts)
	return m
}

func (m *Metrics) copied(bytes int64, d time.Duration) {
	switch {
	case m == nil:
	case bytes == 0:
		m.failures.Inc()
	default:
		m.copies.Inc()
		m.bytes.Add(float64(bytes))
		m.took.Observe(d.Seconds())
	}
}

func (m *Metrics) evicted(n int) {
	if m != nil {
		m.evicts.Add(float64(n))
	}
}

func (m *Metrics) scrubbed(sum stream.Mended) {
	if m != nil {
		m.scrubs.Add(float64(sum.Checked * atoll.BlockSize))
		m.errors.Add(float64(sum.Damaged))
	}
}
