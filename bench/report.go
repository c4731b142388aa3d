package main

import (
	"fmt"
	"io"
	"strings"
)

// rowGoal bounds one of Atoll's results, usually as a ratio to that of another target.
type rowGoal struct {
	what   string
	beside string // beside names the baseline target, if any; "-x" means this target's name plus "-x".
	bound  goal
	value  func(atoll, other summary) float64
}

func rateGoal(beside string, minRatio float64) rowGoal {
	return rowGoal{"rate, of " + strings.TrimPrefix(beside, "-"), beside, goal{least: minRatio}, func(s, other summary) float64 { return s.rate / other.rate }}
}

func (r workload) unit() string {
	if r.blockSize == piece && !r.neighbour {
		return "MiB/s"
	}
	return "k/s"
}

// display converts operations a second to the row's unit.
func (r workload) display(rate float64) float64 {
	if r.blockSize == piece && !r.neighbour {
		return rate
	}
	return rate / 1e3
}

// report prints each row's targets, and then its goals.
func (r *comparison) report(w io.Writer) {
	const line = "%-24s %6s %11s %8s %8s %9s %7s\n"
	fmt.Fprintf(w, "\n== %s: %d rounds ==\n", r.scenario, r.rounds)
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
			s := summarize(samples)
			summaries[t.name] = s
			fmt.Fprintf(w, line, "  "+t.name, number(row.display(s.rate)), number(row.display(s.slowest))+"–"+number(row.display(s.fastest)),
				known(s.p50), known(s.p99), known(s.p999), known(s.cpu))
		}
		r.reportGoals(w, row, summaries)
	}
}

// reportGoals prints the goals' figures for each of Atoll's targets. The goals apply only to the target "three".
func (r *comparison) reportGoals(w io.Writer, row workload, summaries map[string]summary) {
	const line = "  %-16s %-34s %7s %s"
	for _, t := range r.chosen {
		s, measured := summaries[t.name]
		if !measured || !t.atoll {
			continue
		}
		for i, g := range row.goals {
			beside := g.beside
			if strings.HasPrefix(beside, "-") {
				beside = t.name + beside
			}
			other, measured := summaries[beside]
			if !measured && beside != "" || beside == t.name || i > 0 && !strings.HasPrefix(t.name, "three") {
				continue
			}
			value, verdict := g.value(s, other), ""
			if t.name == "three" && g.bound != (goal{}) {
				verdict = fmt.Sprintf("%7s %s", g.bound, (&figure{goal: g.bound, values: []float64{value}}).verdict())
			}
			fmt.Fprintln(w, strings.TrimRight(fmt.Sprintf(line, t.name+":", g.what, number(value), verdict), " "))
		}
		minRatio := map[string]float64{"encrypted": 0.9, "gateway": row.gatewayGoal}[t.name]
		if plain, measured := summaries["three"]; measured && minRatio > 0 {
			f := figure{goal: goal{least: minRatio}, values: []float64{s.rate / plain.rate}}
			verdict := fmt.Sprintf("%7s %s (CPU %s)", f.goal, f.verdict(), number(s.cpu/plain.cpu))
			fmt.Fprintf(w, line+"\n", t.name+":", "rate, of three", number(f.values[0]), verdict)
		}
		if before, measured := summaries[t.name+beforeSuffix]; measured {
			fmt.Fprintf(w, line+"\n", t.name+":", "rate, of before", number(s.rate/before.rate), "(CPU "+number(s.cpu/before.cpu)+")")
		}
	}
}

// known formats a figure, or returns a dash if it was not measured.
func known(v float64) string {
	if v == 0 {
		return "-"
	}
	return number(v)
}

func (g goal) String() string {
	if g.least > 0 {
		return "≥ " + number(g.least)
	}
	return "≤ " + number(g.most)
}
