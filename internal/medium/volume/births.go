package volume

import (
	"slices"
	"sort"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// births says when the contents of a segment were written, so that a compaction can pass over a version
// without a look at each block.
type births struct {
	data  []atoll.Location // Both lists are sorted.
	pages []uint32
}

func birthsOf(c *contents) (b births) {
	for i := range c.data {
		b.data = append(b.data, c.data[i].loc)
	}
	for _, p := range slices.Concat(c.leaves, c.nodes) {
		b.pages = append(b.pages, p.birth())
	}
	slices.Sort(b.data)
	slices.Sort(b.pages)
	return b
}

// between reports whether anything was written after one version and before another.
func (b births) between(after, until horizon) bool {
	i := sort.Search(len(b.data), func(i int) bool { return !after.data(b.data[i]) })
	if i < len(b.data) && until.data(b.data[i]) {
		return true
	}
	i = sort.Search(len(b.pages), func(i int) bool { return !after.page(b.pages[i]) })
	return i < len(b.pages) && until.page(b.pages[i])
}
