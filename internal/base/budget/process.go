package budget

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// collectEvery is how often a collection may be forced.
const collectEvery = time.Second

// process measures the memory of this process and sets the limit of its garbage collector.
type process struct {
	heap, huge int64
	maxSlack   int64 // The heap may exceed its limit by so much; see collectorLimit.
	limit      int64 // limit is the value that was last set.
	collected  time.Time
	samples    []metrics.Sample
}

func newProcess(memory int64) *process {
	p := &process{huge: host.UseHugePages(hugeLimit(memory)), maxSlack: memory / 8}
	p.heap = heapLimit(memory) - p.huge
	for _, name := range []string{"/gc/heap/live:bytes", "/memory/classes/heap/stacks:bytes", "/gc/cycles/total:gc-cycles",
		"/memory/classes/total:bytes", "/memory/classes/heap/released:bytes"} {
		p.samples = append(p.samples, metrics.Sample{Name: name})
	}
	return p
}

// measure returns the current usage. It lowers the heap's limit by the memory resident outside the heap:
// that of helper processes, the journals of mounts, buffers shared with NBD clients and, in builds with cgo,
// Pebble's caches and memtables.
func (p *process) measure(helpers int64) usage {
	metrics.Read(p.samples)
	value := func(i int) int64 { return int64(p.samples[i].Value.Uint64()) }
	u := usage{live: value(0) + value(1), cycle: uint64(value(2)), offHeap: helpers}
	if !atoll.Invariants { // The race detector's memory does not count against the budget.
		u.offHeap += max(unreclaimable()-(value(3)-value(4))-p.huge, 0)
	}
	limit := p.collectorLimit(u)
	if d := limit - p.limit; d > p.heap/64 || -d > p.heap/64 {
		p.limit = limit
		debug.SetMemoryLimit(limit)
	}
	return u
}

// collectorLimit returns the limit for the garbage collector. It rises when the live heap leaves less than a quarter
// free, because the collector would otherwise run without pause.
func (p *process) collectorLimit(u usage) int64 {
	limit := max(p.heap-u.offHeap, p.heap/2)
	return limit + min(max(2*(u.live-limit*3/4), 0), p.maxSlack)
}

func (p *process) collect() {
	if time.Since(p.collected) > collectEvery {
		runtime.GC()
		p.collected = time.Now()
	}
}

// unreclaimable returns the resident bytes that no file on a disk backs, 0 if they are not known.
func unreclaimable() (bytes int64) {
	text, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(line, ":"); name == "RssAnon" || name == "RssShmem" {
			kib, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
			bytes += kib << 10
		}
	}
	return bytes
}
