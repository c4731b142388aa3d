package server

import (
	"github.com/prometheus/client_golang/prometheus"
)

// Metrics returns the server's registry. Unlike /metrics, it also describes the
// metrics that have no series yet.
func (s *Server) Metrics() *prometheus.Registry { return s.reg }
