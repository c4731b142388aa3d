package remote

import (
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// salvaged checks that each page is either restored correctly or reported, and counts the latter.
func salvaged(t *testing.T, r *Remote, id string, v *version) int {
	t.Helper()
	c, lost, end := &checker{want: v, seen: map[uint64]bool{}}, map[uint64]bool{}, int64(-1)
	check(t, r.Salvage(t.Context(), id, c, nil, func(off, n int64) {
		if off <= end || off+n > v.Size() {
			t.Fatalf("lost %d+%d after %d, of %d", off, n, end, v.Size())
		}
		for end = off; end < off+n; end += PageSize {
			lost[uint64(end/PageSize)] = true
		}
	}))
	for page, seed := range v.seeds {
		if seed > zeroSeed && c.seen[page] == lost[page] {
			t.Fatalf("page %d: written and reported are both %v", page, lost[page])
		}
	}
	return len(lost)
}

func TestSalvageLosesOneFrame(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"flipped":   func(p []byte) []byte { p[len(p)/2] ^= 1; return p },
		"truncated": func(p []byte) []byte { return p[:len(p)-1] },
	} {
		store, v := newMemory(), firstVersion(5*framePages)
		r := create(t, store, testKey(t))
		id := copyOf(t, r, v).ID
		pack := store.names(packsPrefix)[0]
		store.set(pack, damage(store.objects[pack]))
		if lost := salvaged(t, r, id, v); lost != framePages {
			t.Errorf("%s: %d pages lost, want %d", name, lost, framePages)
		}
		if !must(r.Stat(t.Context(), id))(t).Damaged {
			t.Errorf("%s: the damage is not noted", name)
		}
	}
}

func TestSalvageWithoutEachObject(t *testing.T) {
	for seed := range rounds(5) {
		store, v, random := newMemory(), firstVersion(80), rand.New(rand.NewPCG(seed, 9))
		r := create(t, store, nil).small()
		var id string
		for range 5 {
			v = v.mutate(random)
			id = copyOf(t, r, v).ID
		}
		for _, name := range append(store.names(indexPrefix), store.names(packsPrefix)...) {
			broken := store.clone()
			delete(broken.objects, name)
			if lost := salvaged(t, r.on(broken), id, v); strings.HasPrefix(name, packsPrefix) && lost > r.packPages {
				t.Errorf("seed %d: %d pages lost with %s", seed, lost, name)
			}
		}
	}
}

func TestSamplesCoverEachPackOnce(t *testing.T) {
	store := newMemory()
	r := create(t, store, nil).small()
	copyOf(t, r, firstVersion(300))
	var mu sync.Mutex
	readBy := map[string]int{}
	for from := 90; from < 190; from += 20 {
		watched := r.on(hooked{store, func(op, name string, request func() error) error {
			mu.Lock()
			defer mu.Unlock()
			if op == "get" && strings.HasPrefix(name, packsPrefix) {
				if readBy[name] != 0 && readBy[name] != from {
					t.Errorf("two samples read %s", name)
				}
				readBy[name] = from
			}
			return request()
		}})
		must(watched.Verify(t.Context(), VerifyOptions{Sample: Sample{from % 100, 20}}))(t)
	}
	if want := len(store.names(packsPrefix)); len(readBy) != want {
		t.Errorf("%d of %d packs were read", len(readBy), want)
	}
}

// fullFor refuses the uploads whose names contain a text.
func fullFor(store *memory, text string) hooked {
	return hooked{store, func(op, name string, request func() error) error {
		if op == "put" && strings.Contains(name, text) {
			return atoll.ErrNoSpace
		}
		return request()
	}}
}

func TestFullStoreCanBeFreed(t *testing.T) {
	for _, fullAt := range []string{indexPrefix, ".commit", ".copy"} {
		ctx, store, v1 := t.Context(), newMemory(), firstVersion(12)
		r := create(t, store, nil).small()
		first := copyOf(t, r, v1)
		v2 := v1.next(func(v *version) { v.write(0, 5) }) // The first pack is then due to be rewritten.
		second := copyOf(t, r, v2)
		before := store.size(packsPrefix)
		v3 := v2.next(func(v *version) { v.write(0, 12) })
		_, err := r.on(fullFor(store, fullAt)).Copy(ctx, v3, v3.options())
		wantError(t, err, atoll.ErrNoSpace)

		full := create(t, fullFor(store, ""), nil).small()
		open := must(full.Unfinished(ctx))(t)
		if len(open) != 1 || open[0].Version != v3.name || open[0].Sent != store.size(packsPrefix)-before {
			t.Fatalf("full at %s: unfinished copies %+v", fullAt, open)
		}
		check(t, full.Abandon(ctx, open[0].ID))
		check(t, full.Forget(ctx, first.ID))
		if result := must(full.Prune(ctx, PruneOptions{}))(t); result.Deferred != 1 || store.size(packsPrefix) != before {
			t.Errorf("full at %s: %+v leaves %d bytes, want %d", fullAt, result, store.size(packsPrefix), before)
		}
		check(t, restores(full, second.ID, v2))
	}
	_, err := Open(t.Context(), fullFor(newMemory(), ""), Options{Plaintext: true, Create: true})
	wantError(t, err, atoll.ErrNoSpace)
}
