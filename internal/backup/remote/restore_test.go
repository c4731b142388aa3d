package remote

import (
	"context"
	"maps"
	"math/rand/v2"
	"testing"
)

// A restore resumes at each of its positions with exactly the pages that it then lacked.
func TestRestoreResumes(t *testing.T) {
	r := create(t, newMemory(), nil).small()
	v, random := firstVersion(100), rand.New(rand.NewPCG(1, 2))
	id := copyOf(t, r, v).ID
	for range 12 { // Batches get packs of several copies, and packs appear in several batches.
		v = v.mutate(random)
		id = copyOf(t, r, v).ID
	}
	whole := &checker{want: v, seen: map[uint64]bool{}}
	had := map[string]map[uint64]bool{}
	all := must(r.Restore(t.Context(), id, whole, RestoreOptions{Reached: func(_ context.Context, position string) error {
		whole.mu.Lock()
		defer whole.mu.Unlock()
		had[position] = maps.Clone(whole.seen)
		return nil
	}}))(t)
	if all.Bytes != int64(len(whole.seen))*PageSize || all.Resumed != 0 || len(had) < 3 {
		t.Fatalf("%+v for %d pages, with %d positions", all, len(whole.seen), len(had))
	}
	for position, before := range had {
		rest := &checker{want: v, seen: map[uint64]bool{}}
		var last Progress
		got := must(r.Restore(t.Context(), id, rest, RestoreOptions{Resume: position, Progress: func(p Progress) { last = p }}))(t)
		if got.Resumed == 0 || got.Resumed != all.Bytes-int64(len(rest.seen))*PageSize || last.Done != all.Bytes {
			t.Errorf("from %q: %+v and %+v for %d pages", position, got, last, len(rest.seen))
		}
		if maps.Copy(before, rest.seen); !maps.Equal(before, whole.seen) {
			t.Errorf("from %q: %d of %d pages", position, len(before), len(whole.seen))
		}
	}
	for _, unknown := range []string{"3", "batches of 8: 3", "batches of 7: -3", "batches of 7: x"} {
		if got := must(r.Restore(t.Context(), id, &checker{want: v, seen: map[uint64]bool{}}, RestoreOptions{Resume: unknown}))(t); got != all {
			t.Errorf("from %q: %+v", unknown, got)
		}
	}
}
