package main

import (
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestSummaryHasMedianRatesAndPooledPercentiles(t *testing.T) {
	got := summarize([]sample{
		{operations: 500, took: time.Second, cpu: 5 * time.Millisecond, latencies: histogram{time.Microsecond: 500}},
		{operations: 100, took: time.Second, cpu: 3 * time.Millisecond, latencies: histogram{2 * time.Microsecond: 91, 7 * time.Microsecond: 8, time.Second: 1}},
		{operations: 400, took: 2 * time.Second, cpu: 8 * time.Millisecond, latencies: histogram{2 * time.Microsecond: 400}},
	})
	if want := (summary{rate: 200, slowest: 100, fastest: 500, cpu: 20, p50: 1, p99: 2, p999: 7}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestParseFio(t *testing.T) {
	s, err := parseFio([]byte(`fio: connected to NBD server
{"jobs": [{"error": 0, "read": {"total_ios": 0},
  "write": {"total_ios": 30, "runtime": 1500, "lat_ns": {"bins": {"1000": 20, "5000": 10}}}}]}`))
	if err != nil || s.rate() != 20 || s.latencies.percentile(990) != 5*time.Microsecond {
		t.Errorf("got %+v, %v", s, err)
	}
	for _, bad := range []string{"", "{", `{"jobs": []}`, `{"jobs": [{}]}`,
		`{"jobs": [{"error": 5, "read": {"total_ios": 1, "lat_ns": {"bins": {"1": 1}}}}]}`} {
		if _, err := parseFio([]byte(bad)); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestFloorCountsEveryWriteOfARoundTrip(t *testing.T) {
	s, err := parseFloor("1000000000\n640000\n400000000\n600000000\n", 32)
	if err != nil || s.rate() != 64 || s.cpuEach() != 10 || s.latencies.percentile(500) != 400*time.Millisecond {
		t.Errorf("got %+v, %v", s, err)
	}
	if _, err := parseFloor("1\n2\n", 1); err == nil {
		t.Error("a run without a round trip was accepted")
	}
}

func TestReportJudgesThreeServersIn80Columns(t *testing.T) {
	b := &versionsBench{options: options{only: regexp.MustCompile(""), rounds: 1}}
	r := b.newComparison("block", blockRows)
	for name, operations := range map[string]int64{"three": 300, "three-before": 150, "floor": 600, "bare": 500, "bare-flush": 1000} {
		r.chosen = append(r.chosen, target{name: name, atoll: strings.HasPrefix(name, "three")})
		for _, row := range r.rows {
			r.results[row.name][name] = []sample{{operations, time.Second, time.Second, histogram{2 * time.Second: operations}, 0}}
		}
	}
	var out strings.Builder
	r.report(&out)
	for line := range strings.Lines(out.String()) {
		if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > 80 {
			t.Errorf("too wide: %s", line)
		}
	}
	text := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{
		"three: rate, of floor 0.50 ≥ 0.75 missed",
		"three: CPU, of floor 2.00 ≤ 2.00 met",
		"three: rate, of bare 0.60 ≥ 0.50 met",
		"three: rate, of a third of bare-flush 0.90 ≥ 0.85 met",
		"three: p99, ms 2000 ≤ 100 missed",
		"three: rate, of before 2.00 (CPU 0.50)",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}
