package s3

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics count a request at the server that its client has reached.
type metrics struct {
	requests, seconds *prometheus.CounterVec
	received, sent    prometheus.Counter
	replicaRead       prometheus.Counter
}

func newMetrics() *metrics {
	options := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts{Namespace: "atoll", Subsystem: "s3", Name: name, Help: help}
	}
	m := &metrics{
		requests: prometheus.NewCounterVec(options("requests_total", "Requests of S3 clients at this server."), []string{"op", "status"}),
		seconds:  prometheus.NewCounterVec(options("request_seconds_total", "Time spent on these requests."), []string{"op"}),
		received: prometheus.NewCounter(options("received_bytes_total", "Bytes in the bodies of these requests.")),
		sent:     prometheus.NewCounter(options("sent_bytes_total", "Bytes in the bodies of their answers.")),

		replicaRead: prometheus.NewCounter(options("replica_read_bytes_total", "Bytes of objects that this server has read from replicas, at the locations that the primary gave.")),
	}
	m.requests.WithLabelValues("GetObject", "200") // Dashboards find the series before the first request.
	m.seconds.WithLabelValues("GetObject")
	return m
}

func (m *metrics) count(q *request) {
	m.requests.WithLabelValues(q.op.name, strconv.Itoa(q.status)).Inc()
	m.seconds.WithLabelValues(q.op.name).Add(time.Since(q.begun).Seconds())
	m.received.Add(float64(q.body.received.Load()))
	m.sent.Add(float64(q.sent))
}

// Collectors returns the gateway's metrics.
func (g *Gateway) Collectors() []prometheus.Collector {
	return []prometheus.Collector{g.metrics.requests, g.metrics.seconds, g.metrics.received, g.metrics.sent, g.metrics.replicaRead}
}
