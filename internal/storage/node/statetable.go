package node

import (
	"cmp"
	"iter"
	"slices"

	"github.com/RaduBerinde/btreemap"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// stateTable holds the last state of each id. Its entries have no pointers for the garbage collector to follow.
type stateTable struct {
	present, absent *btreemap.BTreeMap[atoll.SegmentID, stateEntry]
	puts            uint32 // puts counts the changes of absent segments.
}

// stateEntry is a state without its id.
type stateEntry struct {
	epoch        atoll.Epoch
	size, length atoll.BlockNo
	flags        stateFlags

	// These fields are for absent segments.
	hasFile bool   // The file has not been removed yet.
	order   uint32 // A later change has a higher order.
}

func (e stateEntry) state(id atoll.SegmentID) state {
	return state{id: id, flags: e.flags, size: e.size, epoch: e.epoch, length: e.length}
}

func newTree[V any]() *btreemap.BTreeMap[atoll.SegmentID, V] {
	const degree = 16
	return btreemap.New[atoll.SegmentID, V](degree, compareIDs)
}

func ascend[V any](t *btreemap.BTreeMap[atoll.SegmentID, V], after atoll.SegmentID) iter.Seq2[atoll.SegmentID, V] {
	return t.Ascend(btreemap.GT(after), btreemap.Max[atoll.SegmentID]())
}

func newStateTable(loaded loadedStates) stateTable {
	t := stateTable{present: newTree[stateEntry](), absent: newTree[stateEntry]()}
	for _, st := range loaded.all {
		t.put(st)
	}
	for _, id := range loaded.absent { // This restores their order.
		t.put(loaded.all[id])
	}
	return t
}

func (t *stateTable) len() int { return t.present.Len() + t.absent.Len() }

func (t *stateTable) get(id atoll.SegmentID) (stateEntry, bool) {
	_, e, ok := t.present.Get(id)
	if !ok {
		_, e, ok = t.absent.Get(id)
	}
	return e, ok
}

func (t *stateTable) put(st state) {
	e := stateEntry{epoch: st.epoch, size: st.size, length: st.length, flags: st.flags}
	_, before, _ := t.absent.Delete(st.id)
	if st.flags&exists != 0 {
		t.present.ReplaceOrInsert(st.id, e)
		return
	}
	_, _, existed := t.present.Delete(st.id)
	t.puts++
	e.hasFile, e.order = existed || before.hasFile, t.puts
	t.absent.ReplaceOrInsert(st.id, e)
}

// clone takes constant time. Its result may be read while t changes.
func (t *stateTable) clone() stateTable {
	return stateTable{present: t.present.Clone(), absent: t.absent.Clone()}
}

// list returns the states in the order of a new file: the present segments by id, and then the absent ones by age.
func (t *stateTable) list() []state {
	list := make([]state, 0, t.len())
	for id, e := range ascend(t.present, atoll.SegmentID{}) {
		list = append(list, e.state(id))
	}
	for _, a := range t.absentByAge() {
		list = append(list, a.state(a.id))
	}
	return list
}

type absentEntry struct {
	id atoll.SegmentID
	stateEntry
}

// absentByAge returns the absent segments, the oldest first.
func (t *stateTable) absentByAge() []absentEntry {
	list := make([]absentEntry, 0, t.absent.Len())
	for id, e := range ascend(t.absent, atoll.SegmentID{}) {
		list = append(list, absentEntry{id, e})
	}
	slices.SortFunc(list, func(a, b absentEntry) int { return cmp.Compare(a.order, b.order) })
	return list
}

func (l *stateLog) snapshot() stateTable {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.all.clone()
}

// sealedAfter describes up to max sealed segments that follow an id, in order.
func (l *stateLog) sealedAfter(after atoll.SegmentID, max int) []wire.SegmentInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := make([]wire.SegmentInfo, 0, min(max, l.mu.all.present.Len()))
	for id, e := range ascend(l.mu.all.present, after) {
		if len(list) == max {
			break
		}
		if e.flags&sealed != 0 {
			list = append(list, wire.SegmentInfo{Seg: id, Length: e.length, Size: e.size, Sealed: true, Epoch: e.epoch})
		}
	}
	return list
}
