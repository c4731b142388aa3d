package diskimage

import (
	"fmt"
	"sort"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxRuns bounds the memory for a qcow2 image's allocation, at 24 bytes for each run.
const maxRuns = 1 << 24

// run is consecutive clusters of a disk that hold data.
type run struct {
	first, end int64
	before     int64 // before counts the clusters in earlier runs.
}

// runs is the clusters of a disk that hold data, in ascending order.
type runs []run

// add adds the clusters from first up to end. They must not start before the last ones added.
func (r *runs) add(first, end int64) error {
	if n := len(*r); n > 0 && first <= (*r)[n-1].end {
		(*r)[n-1].end = max((*r)[n-1].end, end)
		return nil
	}
	if len(*r) == maxRuns {
		return fmt.Errorf("a qcow2 image with more than %d separate ranges of data; use a raw image: %w", maxRuns, atoll.ErrTooLarge)
	}
	*r = append(*r, run{first, end, r.count()})
	return nil
}

// count returns the number of clusters.
func (r runs) count() int64 {
	if len(r) == 0 {
		return 0
	}
	last := r[len(r)-1]
	return last.before + last.end - last.first
}

// from returns the runs that end after a cluster.
func (r runs) from(cluster int64) runs {
	return r[sort.Search(len(r), func(i int) bool { return r[i].end > cluster }):]
}

// holding returns the run with the nth cluster of data; n is less than count.
func (r runs) holding(n int64) run {
	return r[sort.Search(len(r), func(i int) bool { return r[i].before > n })-1]
}

// divideUp returns how many units hold n.
func divideUp(n, unit int64) int64 { return (n + unit - 1) / unit }
