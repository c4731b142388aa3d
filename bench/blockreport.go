package main

import (
	"fmt"
	"io"
	"strings"
)

// blockGoal is a figure of Atoll's, mostly a ratio to another target's, and its bound.
type blockGoal struct {
	what   string
	beside string // the other target, if any
	bound  goal
	value  func(atoll, other summary) float64
}

func rateGoal(beside string, least float64) blockGoal {
	return blockGoal{"rate, of " + beside, beside, goal{least: least}, func(s, other summary) float64 { return s.rate / other.rate }}
}

func (r blockRow) unit() string {
	if r.blockSize == piece {
		return "MiB/s"
	}
	return "k/s"
}

// display converts operations a second to the row's unit.
func (r blockRow) display(rate float64) float64 {
	if r.blockSize == piece {
		return rate
	}
	return rate / 1e3
}

// report prints each row's targets, and then its goals.
func (r *blockRun) report(w io.Writer) {
	const line = "%-19s %7s %13s %8s %8s %9s %8s\n"
	for _, row := range r.rows {
		if len(r.results[row.name]) == 0 {
			continue
		}
		fmt.Fprintf(w, "\n"+line, row.name, row.unit(), "rounds", "p50 µs", "p99 µs", "p99.9 µs", "CPU µs")
		summaries := map[string]summary{}
		for _, t := range r.chosen {
			samples := r.results[row.name][t.name]
			if len(samples) == 0 {
				continue
			}
			s, used := summarize(samples), "-"
			summaries[t.name] = s
			if s.cpu > 0 {
				used = number(s.cpu)
			}
			fmt.Fprintf(w, line, "  "+t.name, number(row.display(s.rate)), number(row.display(s.slowest))+"–"+number(row.display(s.fastest)),
				number(s.p50), number(s.p99), number(s.p999), used)
		}
		r.reportGoals(w, row, summaries)
	}
}

// reportGoals prints the goals' figures for each of Atoll's targets. The goals bind only "three".
func (r *blockRun) reportGoals(w io.Writer, row blockRow, summaries map[string]summary) {
	const line = "  %-16s %-36s %7s %s"
	for _, t := range r.chosen {
		s, measured := summaries[t.name]
		if !measured || !t.atoll {
			continue
		}
		for i, g := range row.goals {
			other, measured := summaries[g.beside]
			if !measured && g.beside != "" || i > 0 && !strings.HasPrefix(t.name, "three") {
				continue
			}
			value, verdict := g.value(s, other), ""
			if t.name == "three" && g.bound != (goal{}) {
				verdict = fmt.Sprintf("%7s %s", g.bound, (&figure{goal: g.bound, values: []float64{value}}).verdict())
			}
			fmt.Fprintln(w, strings.TrimRight(fmt.Sprintf(line, t.name+":", g.what, number(value), verdict), " "))
		}
		if before, measured := summaries[t.name+beforeSuffix]; measured {
			fmt.Fprintf(w, line+"\n", t.name+":", "rate, of before", number(s.rate/before.rate), "(CPU "+number(s.cpu/before.cpu)+")")
		}
	}
}

func (g goal) String() string {
	if g.least > 0 {
		return "≥ " + number(g.least)
	}
	return "≤ " + number(g.most)
}
