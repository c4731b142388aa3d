package main

import (
	"maps"
	"slices"
	"time"
)

// histogram counts operations by their latency.
type histogram map[time.Duration]int64

// percentile returns the latency that this many thousandths of the operations did not exceed.
func (h histogram) percentile(thousandths int64) time.Duration {
	var total, seen int64
	for _, n := range h {
		total += n
	}
	for _, latency := range slices.Sorted(maps.Keys(h)) {
		seen += h[latency]
		if seen*1000 >= total*thousandths {
			return latency
		}
	}
	return 0
}

// sample is one measurement.
type sample struct {
	operations int64
	took       time.Duration
	cpu        time.Duration // cpu is the total of all servers.
	latencies  histogram
	busyRate   float64 // busyRate is the writes a second of a neighbour's busy clients.
}

// rate returns operations a second.
func (s sample) rate() float64 { return float64(s.operations) / s.took.Seconds() }

// cpuEach returns the servers' CPU time per operation, in microseconds.
func (s sample) cpuEach() float64 { return micros(s.cpu) / float64(s.operations) }

// summary aggregates the samples of all rounds. Rates and CPU time are medians. Percentiles cover all operations,
// because one round has too few for a p99.9.
type summary struct {
	rate, slowest, fastest float64
	cpu, p50, p99, p999    float64 // The unit is microseconds.
	busyRate               float64
}

// summarize needs at least one sample.
func summarize(samples []sample) summary {
	var rates, cpus, busy []float64
	all := histogram{}
	for _, s := range samples {
		rates, cpus = append(rates, s.rate()), append(cpus, s.cpuEach())
		busy = append(busy, s.busyRate)
		for latency, n := range s.latencies {
			all[latency] += n
		}
	}
	return summary{
		rate: middle(rates), slowest: slices.Min(rates), fastest: slices.Max(rates), cpu: middle(cpus), busyRate: middle(busy),
		p50: micros(all.percentile(500)), p99: micros(all.percentile(990)), p999: micros(all.percentile(999)),
	}
}

func micros(d time.Duration) float64 { return float64(d) / 1e3 }
