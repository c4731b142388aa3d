package controller

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/catalog"
)

// classMetrics has the gauges by disk class.
type classMetrics struct {
	nodes, up, total, free, usable *prometheus.GaugeVec
	shown                          map[string]bool
}

func newClassMetrics(reg prometheus.Registerer) *classMetrics {
	vec := func(name, help string) *prometheus.GaugeVec {
		v := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"class"})
		reg.MustRegister(v)
		return v
	}
	return &classMetrics{
		nodes:  vec("atoll_class_nodes", "Nodes of a disk class."),
		up:     vec("atoll_class_nodes_up", "Nodes of a disk class that are up."),
		total:  vec("atoll_class_capacity_raw_total_bytes", "Size of the disks of a class's nodes that are up."),
		free:   vec("atoll_class_capacity_raw_free_bytes", "Free space on the disks of a class's nodes that are up."),
		usable: vec("atoll_class_capacity_usable_free_bytes", "Free space for data in a class, at the default number of replicas."),
	}
}

// show sets the gauges, and removes those of classes that are not listed.
func (m *classMetrics) show(classes []catalog.ClassSpace) {
	stale := m.shown
	m.shown = map[string]bool{}
	for _, c := range classes {
		m.shown[c.Class] = true
		delete(stale, c.Class)
		m.nodes.WithLabelValues(c.Class).Set(float64(c.Nodes))
		m.up.WithLabelValues(c.Class).Set(float64(c.Up))
		m.total.WithLabelValues(c.Class).Set(float64(c.Total))
		m.free.WithLabelValues(c.Class).Set(float64(c.Free))
		m.usable.WithLabelValues(c.Class).Set(float64(c.Usable))
	}
	for class := range stale {
		for _, v := range []*prometheus.GaugeVec{m.nodes, m.up, m.total, m.free, m.usable} {
			v.DeleteLabelValues(class)
		}
	}
}
