package mimei

import (
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/base/budget"
)

func twoListers(share *budget.Share) (*Service, []*handle) {
	s := &Service{listings: share.Join(nil)}
	s.mu.handles, s.mu.spent, s.mu.listers = map[string]*handle{}, map[string]int64{}, map[*handle]struct{}{}
	handles := []*handle{{id: "a"}, {id: "b"}}
	for _, h := range handles {
		h.file, h.session, s.mu.handles[h.id] = &file{}, &session{}, h
		h.touch()
	}
	return s, handles
}

// A handle that has the whole share gives half of it to a second one, or all if it is idle.
func TestListersDivideTheirShare(t *testing.T) {
	for idle, want := range map[bool]int{false: 50, true: 100} {
		s, handles := twoListers(budget.NewCacheShare(budget.MiMeiListings, 100*(entryBytes+7)))
		if idle {
			handles[0].used.Store(0)
		}
		for _, h := range handles {
			if _, err := s.readDir(t.Context(), h, tree{directory{n: 1000}}, 1, []int{1}); err != nil {
				t.Fatal(err)
			}
		}
		if a, b := len(handles[0].file.unread.list), len(handles[1].file.unread.list); a != 100-want || b != want {
			t.Errorf("idle %v: the handles keep %d and %d entries, want %d for the second", idle, a, b, want)
		}
		if rest, err := s.readDir(t.Context(), handles[0], tree{directory{n: 1000}}, 1, nil); err != nil || len(rest) != 999 {
			t.Errorf("idle %v: the first handle returns %d more entries: %v", idle, len(rest), err)
		}
	}
}

// Handles keep only as many unread entries as their share holds, and still return each once and in order.
func TestUnreadEntriesKeepToTheirShare(t *testing.T) {
	const entries, step, memory = 1000, 30, 100 * (entryBytes + 7)
	share, dir := budget.NewCacheShare(budget.MiMeiListings, memory), tree{directory{n: entries}}
	s, handles := twoListers(share)
	for first := 0; first < entries+step; first += step {
		for _, h := range handles {
			list, err := s.readDir(t.Context(), h, dir, 1, []int{step})
			if err != nil || len(list) != max(min(step, entries-first), 0) {
				t.Fatalf("%d entries from %d on: %v", len(list), first, err)
			}
			for i, e := range list {
				if want := fmt.Sprintf("%07d", first+i); e.FName != want {
					t.Fatalf("entry %s, want %s", e.FName, want)
				}
			}
		}
		kept := len(handles[0].file.unread.list) + len(handles[1].file.unread.list)
		if kept > 100 || share.Used() > memory {
			t.Fatalf("%d entries are kept, and count %d bytes", kept, share.Used())
		}
	}
	if _, err := s.readDir(t.Context(), handles[0], dir, 1, []int{0}); err != nil || share.Used() != 0 {
		t.Errorf("%d bytes are held after the end: %v", share.Used(), err)
	}
	h := handles[1]
	h.file.unread = unread{}
	if _, err := s.readDir(t.Context(), h, dir, 1, []int{1}); err != nil || share.Used() != memory {
		t.Errorf("%d bytes are held, want the share: %v", share.Used(), err)
	}
	if s.endHandle(t.Context(), h); share.Used() != 0 {
		t.Errorf("%d bytes are held by a closed handle", share.Used())
	}
}
