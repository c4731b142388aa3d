package db

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
)

// rowRuns divides the rows of a bulk load into ranges of keys, which take turns in being written.
// Tables of different ranges do not overlap. So a range is written when it is fullest, while the
// average one is half as full: that makes half as many layers of tables as writing all at once, and
// the load goes on meanwhile. Redis writes its keys in random order, so the first are a fair sample;
// where they are not, one range gets most rows.
type rowRuns struct {
	all     []*run   // all holds the run of each range, followed by others.
	others  *run     // others has the expiries and reserved names.
	bounds  [][]byte // bounds holds the key space and name at which the second and later ranges begin.
	divided bool
	current int
}

const (
	rangeMemory = 8 << 20 // There is one range for this much memory.
	maxRanges   = 8
	// Once the rows occupy sampleBytes, up to sampleRows of them are sampled to choose the ranges.
	sampleRows  = 1024
	sampleBytes = 4 << 20
)

func newRowRuns() rowRuns {
	others := &run{}
	return rowRuns{all: []*run{{}, others}, others: others}
}

func (r *rowRuns) bytes() (n int64) {
	for _, run := range r.all {
		n += run.bytes
	}
	return n
}

// runOf returns the run for a row.
func (r *rowRuns) runOf(space byte, name []byte) *run {
	return r.all[sort.Search(len(r.bounds), func(i int) bool {
		return cmp.Or(cmp.Compare(space, r.bounds[i][0]), bytes.Compare(name, r.bounds[i][1:])) < 0
	})]
}

// hasSample reports whether there are enough rows, and enough memory, to choose the ranges.
func (r *rowRuns) hasSample(memory int64) bool {
	return !r.divided && memory >= 2*rangeMemory && r.all[0].bytes >= sampleBytes && len(r.all[0].lists[rowList]) > 0
}

// divide chooses the ranges, and returns the run that has the rows so far. That stays the first.
func (r *rowRuns) divide(memory int64) *run {
	first := r.all[0]
	var sample [][]byte
	for entries, i := first.lists[rowList], 0; i < len(entries); i += len(entries)/sampleRows + 1 {
		sample = append(sample, first.key(entries[i])[1:])
	}
	slices.SortFunc(sample, bytes.Compare)
	ranges := int(min(memory/rangeMemory, maxRanges))
	for i := 1; i < ranges; i++ {
		r.bounds = append(r.bounds, shortName(sample[i*len(sample)/ranges]))
		r.all = slices.Insert(r.all, i, &run{})
	}
	r.divided = true
	return first
}

// nextRun returns the run that is to be written next. It may be empty.
func (r *rowRuns) nextRun() *run {
	r.current = (r.current + 1) % len(r.all)
	return r.all[r.current]
}
