package remote

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func flip(store *memory, name string, at int) {
	data := bytes.Clone(store.objects[name])
	data[at] ^= 0x10
	store.set(name, data)
}

// Each object is lost or damaged in each way. Nothing restores wrongly, Verify reports what does not
// restore, and the next copy is sound.
func TestDamageToEveryObject(t *testing.T) {
	tiertest.Extended(t)
	ctx := t.Context()
	for _, key := range []*Key{nil, testKey(t)} {
		start := newMemory()
		r, v1 := create(t, start, key).small(), firstVersion(14)
		r.checkedPacks = 2 // The check needs several passes, as with a large medium.
		v2 := v1.next(func(v *version) { v.write(1, 4) })
		v3 := v2.next(func(v *version) { v.write(13, 1) })
		v4 := v3.next(func(v *version) { v.write(2, 1) })
		first := copyOf(t, r, v1)
		ids := map[string]*version{copyOf(t, r, v2).ID: v2, copyOf(t, r, v3).ID: v3}
		check(t, r.Forget(ctx, first.ID))
		must(r.Prune(ctx, PruneOptions{}))(t)
		names := slices.DeleteFunc(start.names(""), func(name string) bool { return name == storeMarker })
		for i, name := range names {
			data := start.objects[name]
			for how, harm := range map[string]func(*memory){
				"lost":     func(m *memory) { delete(m.objects, name) },
				"cut":      func(m *memory) { m.set(name, data[:len(data)-1]) },
				"header":   func(m *memory) { flip(m, name, 8) },
				"body":     func(m *memory) { flip(m, name, headerSize+2) },
				"end":      func(m *memory) { flip(m, name, len(data)-1) },
				"replaced": func(m *memory) { m.set(name, start.objects[names[(i+1)%len(names)]]) },
			} {
				if how == "lost" && strings.HasPrefix(name, refsPrefix) {
					continue // Deleting a reference is what Forget does.
				}
				store := start.clone()
				harm(store)
				r := r.on(store)
				result, err := r.Verify(ctx, VerifyOptions{ReadData: how != "lost" && how != "cut"})
				if !errors.Is(err, atoll.ErrCorrupt) || len(result.Problems) != 1 || !strings.Contains(result.Problems[0], name[:50]) {
					t.Fatalf("%s %s: %+v, %v", name, how, result, err)
				}
				_, err = r.Verify(ctx, VerifyOptions{})
				wantError(t, err, atoll.ErrCorrupt)
				for i, c := range must(r.List(ctx, ""))(t) {
					err := restores(r.on(store.clone()), c.ID, ids[c.ID])
					if c.Damaged != result.Copies[i].Damaged || c.Damaged != errors.Is(err, atoll.ErrCorrupt) || !c.Damaged && err != nil {
						t.Fatalf("%s %s: copy %+v: %v", name, how, c, err)
					}
				}
				if _, err := r.Prune(ctx, PruneOptions{}); err != nil {
					wantError(t, err, atoll.ErrCorrupt)
				}

				repaired := store.clone()
				repaired.set(name, data)
				must(r.on(repaired).Verify(ctx, VerifyOptions{}))(t)
				check(t, allRestore(r.on(repaired), v1.history))

				check(t, restores(r, copyOf(t, r, v4).ID, v4))
				check(t, forgetOlder(ctx, r, 1))
				must(r.Prune(ctx, PruneOptions{}))(t)
				must(r.Verify(ctx, VerifyOptions{ReadData: true}))(t)
				if notes := store.names(damagePrefix); len(notes) > 0 {
					t.Fatalf("%s %s: notes are left: %v", name, how, notes)
				}
			}
		}
	}
}

func TestCopyFindsLossesOfASmallBase(t *testing.T) {
	for prefix, repaired := range map[string]int64{packsPrefix: 6 * PageSize, indexPrefix: 0} {
		store := newMemory()
		r, v := create(t, store, nil).small(), firstVersion(30)
		copyOf(t, r, v)
		delete(store.objects, store.names(prefix)[0])
		result := copyOf(t, r, v)
		if result.Repaired != repaired || repaired > 0 && result.Read != repaired {
			t.Errorf("%s: %+v", prefix, result)
		}
		check(t, restores(r, result.ID, v))
	}
}

func TestFailedRestoreMarksItsCopy(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, nil), firstVersion(4)
	sound, before := copyOf(t, r, v), store.clone()
	damaged := copyOf(t, r, v.next(func(v *version) { v.write(0, 1) }))
	for _, name := range store.names(packsPrefix) {
		if before.objects[name] == nil {
			delete(store.objects, name)
		}
	}
	wantError(t, restores(r, damaged.ID, v), atoll.ErrCorrupt)
	if copies := must(r.List(t.Context(), testMedium))(t); len(copies) != 2 || copies[0].Damaged || !copies[1].Damaged {
		t.Errorf("listed %+v", copies)
	}
	check(t, restores(r, sound.ID, v))
}

// A store that spoils what a prune writes must not cost the pack that was good.
func TestPruneReadsBackBeforeItDeletes(t *testing.T) {
	store := newMemory()
	r, v1 := create(t, store, nil), firstVersion(8)
	v2 := v1.next(func(v *version) { v.write(0, 6) })
	copyOf(t, r, v1)
	copyOf(t, r, v2)
	check(t, forgetOlder(t.Context(), r, 1))
	spoiling := hooked{store, func(op, name string, request func() error) error {
		err := request()
		if op == "put" {
			flip(store, name, len(store.objects[name])-1)
		}
		return err
	}}
	if pruned := must(r.on(spoiling).Prune(t.Context(), PruneOptions{}))(t); pruned.Rewritten != 1 {
		t.Fatalf("%+v", pruned)
	}
	must(r.Prune(t.Context(), PruneOptions{}))(t)
	check(t, allRestore(r, v1.history))
}

func TestVerifyOfAReadOnlyStore(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, nil), firstVersion(4)
	id := copyOf(t, r, v).ID
	r = r.on(hooked{store, func(op, _ string, request func() error) error {
		if op == "put" || op == "delete" {
			return atoll.ErrDenied
		}
		return request()
	}})
	check(t, restores(r, id, v))
	if result := must(r.Verify(t.Context(), VerifyOptions{ID: id}))(t); result.Objects != 1 || result.Bytes != store.size(packsPrefix) {
		t.Errorf("%+v", result)
	}
	delete(store.objects, store.names(packsPrefix)[0])
	if _, err := r.Verify(t.Context(), VerifyOptions{ID: id}); !errors.Is(err, atoll.ErrCorrupt) || !strings.Contains(err.Error(), "could not be noted") {
		t.Errorf("got %v", err)
	}
}

func TestPruneLeavesForeignObjects(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, nil), firstVersion(1)
	check(t, r.Forget(t.Context(), copyOf(t, r, v).ID))
	m := r.sealer.mediumDir(testMedium)
	foreign := []string{storeMarker, "index/index.html", m.under(indexPrefix) + "1-2/3", m.under(packsPrefix) + "notes", "photos/1.jpg", "refs/heads/main", "tmp/x"}
	for _, name := range foreign[1:] {
		store.set(name, []byte("someone's"))
	}
	store.set("atoll-tmp/left", nil)
	store.age(DefaultGrace)
	must(r.Prune(t.Context(), PruneOptions{}))(t)
	if slices.Sort(foreign); !slices.Equal(store.names(""), foreign) {
		t.Errorf("left %v", store.names(""))
	}
}
