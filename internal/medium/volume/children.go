package volume

import (
	"cmp"
	"slices"

	"github.com/atollstore/atoll/internal/medium"
)

// childIndex finds the children of versions without a search of the whole list for each.
type childIndex struct {
	versions []medium.Version // This is the list that was indexed.
	byParent []int32          // These positions in versions are sorted by the versions' parents.
}

// children is State.Children in logarithmic time, for as long as the callers have the same list of versions. A list
// that changes in place must change its length too.
func (v *Volume) children(st *medium.State, number uint64) (list []uint64) {
	x, all := v.hist.children.Load(), st.Versions
	if x == nil || len(all) == 0 || len(x.versions) != len(all) || &x.versions[0] != &all[0] {
		x = &childIndex{all, make([]int32, len(all))}
		for i := range x.byParent {
			x.byParent[i] = int32(i)
		}
		slices.SortFunc(x.byParent, func(a, b int32) int { return cmp.Or(cmp.Compare(all[a].Parent, all[b].Parent), cmp.Compare(a, b)) })
		v.hist.children.Store(x)
	}
	i, _ := slices.BinarySearchFunc(x.byParent, number, func(at int32, parent uint64) int { return cmp.Compare(all[at].Parent, parent) })
	for ; i < len(all) && all[x.byParent[i]].Parent == number; i++ {
		list = append(list, all[x.byParent[i]].Number)
	}
	return list
}
