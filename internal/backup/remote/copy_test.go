package remote

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Whatever is copied, forgotten and pruned, what is listed restores, and what is forgotten is freed.
func TestRandomHistories(t *testing.T) {
	ctx := t.Context()
	for seed := range rounds(1) {
		random, store := rand.New(rand.NewPCG(seed, 1)), newMemory()
		r, v := create(t, store, nil).small(), firstVersion(40)
		for range 25 {
			result := copyOf(t, r, v)
			if err := restores(r, result.ID, v); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if copies := must(r.List(ctx, testMedium))(t); len(copies) > 3 {
				check(t, r.Forget(ctx, copies[random.IntN(len(copies))].ID))
				before := store.size("")
				pruned := must(r.Prune(ctx, PruneOptions{}))(t)
				if kept := store.size(packsPrefix) + store.size(indexPrefix); pruned.Freed != before-store.size("") || pruned.Kept != kept {
					t.Fatalf("seed %d: prune reports %+v, but freed %d and kept %d", seed, pruned, before-store.size(""), kept)
				}
				check(t, allRestore(r, v.history))
			}
			v = v.mutate(random)
		}
		must(r.Verify(ctx, VerifyOptions{ReadData: true}))(t)
		forgetAll(t, r, store)
	}
}

// forgetAll checks that nothing is left without copies.
func forgetAll(t *testing.T, r *Remote, store *memory) {
	t.Helper()
	for _, c := range must(r.List(t.Context(), ""))(t) {
		check(t, r.Forget(t.Context(), c.ID))
	}
	store.age(DefaultGrace)
	must(r.Prune(t.Context(), PruneOptions{}))(t)
	if left := store.names(""); len(left) != 1 {
		t.Fatalf("left in the store: %v", left)
	}
}

func TestCostsFollowTheChange(t *testing.T) {
	tiertest.Standard(t)
	store, random := newMemory(), rand.New(rand.NewPCG(1, 2))
	r, v := create(t, store, testKey(t)), firstVersion(10_000)
	first := copyOf(t, r, v)
	if size := store.size(""); first.Read != v.Size() || first.Base != "" || size > v.Size()+v.Size()/1000 {
		t.Fatalf("the first copy of %d bytes stored %d: %+v", v.Size(), size, first)
	}
	const rounds, changed = 60, 100 * PageSize
	var index atomic.Int64
	for range rounds {
		base := v
		v = v.next(func(v *version) {
			for _, page := range random.Perm(int(v.pages))[:changed/PageSize] {
				v.write(uint64(page), 1)
			}
		})
		var requests atomic.Int64
		var last Progress
		o := v.options()
		o.Progress = func(p Progress) { last = p }
		result := must(r.on(counted{store, &requests, &index}).Copy(t.Context(), v, o))(t)
		if result.Base != base.name || result.Read != changed || result.Sent > changed+changed/200 || requests.Load() > 40 {
			t.Fatalf("%d requests for %+v", requests.Load(), result)
		}
		if want := (Progress{changed, changed, result.Sent}); last != want {
			t.Fatalf("progress ends at %+v, want %+v", last, want)
		}
	}
	if index.Load() > rounds*changed/50 {
		t.Errorf("%d bytes of index for %d of changes", index.Load(), rounds*changed)
	}
	newest := must(r.List(t.Context(), testMedium))(t)[rounds]
	if runs := must(r.loadCopy(t.Context(), newest.ID))(t).record.Runs; len(runs) > 5 {
		t.Errorf("the index has %d runs", len(runs))
	}
	check(t, restores(r, newest.ID, v))
}

// counted counts reads and writes, and the bytes of index that are written.
type counted struct {
	*memory
	requests, index *atomic.Int64
}

func (c counted) Put(ctx context.Context, name string, data []byte) error {
	c.requests.Add(1)
	if strings.HasPrefix(name, indexPrefix) {
		c.index.Add(int64(len(data)))
	}
	return c.memory.Put(ctx, name, data)
}

func (c counted) Get(ctx context.Context, name string, off int64, p []byte) (int, int64, error) {
	c.requests.Add(1)
	return c.memory.Get(ctx, name, off, p)
}

func TestSparseCompressibleAndEmpty(t *testing.T) {
	store := newMemory()
	r, empty := create(t, store, testKey(t)), firstVersion(0)
	huge := empty.next(func(v *version) {
		v.pages = maxPages
		for i := range uint64(packPages) { // This makes the largest possible table.
			v.seeds[maxPages-1-i<<36] = 3 + 2*i
		}
	})
	zeros := huge.next(func(v *version) {
		for page := range v.seeds {
			v.seeds[page] = zeroSeed
		}
	})
	for v, limit := range map[*version]int64{empty: 0, huge: packPages * 200, zeros: 0} {
		if result := copyOf(t, r, v); result.Sent > limit || result.Size != v.Size() {
			t.Errorf("%s: %+v", v.name, result)
		}
	}
	check(t, allRestore(r, empty.history))
}

func TestWhatWasCutOffDoesNotReturn(t *testing.T) {
	r, long := create(t, newMemory(), nil), firstVersion(10)
	short := long.next(func(v *version) { v.pages, v.seeds = 1, map[uint64]uint64{0: v.seeds[0]} })
	for _, v := range []*version{long, short, short.next(func(v *version) { v.pages = 10 })} {
		check(t, restores(r, copyOf(t, r, v).ID, v))
	}
}

func TestListAndChoiceOfBase(t *testing.T) {
	ctx := t.Context()
	r, v1 := create(t, newMemory(), testKey(t)), firstVersion(8)
	v2 := v1.next(func(v *version) { v.write(0, 1) })
	v3 := v2.next(func(v *version) { v.write(1, 1) })
	first := copyOf(t, r, v1)
	if again := copyOf(t, r, v1); again.ID != first.ID || again.Read != 0 {
		t.Errorf("the same version again: %+v", again)
	}
	copyOf(t, r, v2)
	o := v3.options()
	o.Bases = []string{"v1"}
	if result := must(r.Copy(ctx, v3, o))(t); result.Base != "v1" || result.Read != 2*PageSize {
		t.Errorf("with only the older base: %+v", result)
	}
	o.Medium = "of another cluster"
	if result := must(r.Copy(ctx, v3, o))(t); result.Base != "" || result.Read != v3.Size() {
		t.Errorf("another medium: %+v", result)
	}
	copies := must(r.List(ctx, testMedium))(t)
	if len(copies) != 3 || copies[2].Version != "v3" || !reflect.DeepEqual(copies[0], first.Copy) ||
		!bytes.Equal(first.Metadata, v1.options().Metadata) || !first.Time.Equal(v1.options().Time) {
		t.Errorf("listed %+v", copies)
	}
	if got := must(r.Stat(ctx, first.ID))(t); !reflect.DeepEqual(got, first.Copy) {
		t.Errorf("Stat: %+v", got)
	}
	check(t, forgetOlder(ctx, r, 1))
	if left := must(r.List(ctx, ""))(t); len(left) != 2 {
		t.Errorf("listed %+v", left)
	}
	must(r.Prune(ctx, PruneOptions{}))(t)
	check(t, allRestore(r, v1.history))
	_, err := r.Stat(ctx, first.ID)
	wantError(t, err, atoll.ErrNotExist)
	check(t, r.Forget(ctx, first.ID))
}

func TestPruneRewritesMostlyUnusedPacks(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, testKey(t)), firstVersion(packPages+500)
	copyOf(t, r, v)
	for _, stays := range []uint64{4, 16} {
		v = v.next(func(v *version) {
			for page := range v.pages {
				if page%stays != 0 {
					v.write(page, 1)
				}
			}
		})
		copyOf(t, r, v)
		check(t, forgetOlder(t.Context(), r, 1))
		if pruned := must(r.Prune(t.Context(), PruneOptions{Medium: testMedium}))(t); pruned.Rewritten != 2 || store.size("") > v.Size()+v.Size()/100 {
			t.Fatalf("%d bytes for a medium of %d after %+v", store.size(""), v.Size(), pruned)
		}
		check(t, allRestore(r, v.history))
	}
	if pruned := must(r.Prune(t.Context(), PruneOptions{}))(t); pruned.Deleted+pruned.Rewritten != 0 {
		t.Errorf("a second prune: %+v", pruned)
	}
}

// stopAfter lets n packs be stored, and then fails every request.
func stopAfter(store *memory, n int64) hooked {
	var packs atomic.Int64
	return hooked{store, func(op, name string, request func() error) error {
		if op == "put" && strings.HasPrefix(name, packsPrefix) && packs.Add(1) > n {
			return errInjected
		}
		return request()
	}}
}

func TestResume(t *testing.T) {
	tiertest.Standard(t)
	store := newMemory()
	r, v := create(t, store, testKey(t)).small(), firstVersion(60)
	r.workers = 1
	for _, packs := range []int64{3, 0, 4, 0} {
		_, err := r.on(stopAfter(store, packs)).Copy(t.Context(), v, v.options())
		wantError(t, err, errInjected)
		must(r.Prune(t.Context(), PruneOptions{}))(t)
	}
	if copies := must(r.List(t.Context(), ""))(t); len(copies) != 0 {
		t.Fatalf("listed %+v", copies)
	}
	result := copyOf(t, r, v)
	if result.Resumed != 42*PageSize || result.Read != 18*PageSize || result.Sent != store.size(packsPrefix) || len(store.names(refsPrefix)) != 1 {
		t.Errorf("%+v, with references %v", result, store.names(refsPrefix))
	}
	check(t, restores(r, result.ID, v))
}

func TestAnotherVersionIsNotResumed(t *testing.T) {
	store := newMemory()
	r, v1 := create(t, store, nil).small(), firstVersion(30)
	v2 := v1.next(func(v *version) { v.write(0, 30) })
	_, err := r.on(stopAfter(store, 3)).Copy(t.Context(), v1, v1.options())
	wantError(t, err, errInjected)
	result := copyOf(t, r, v2)
	must(r.Prune(t.Context(), PruneOptions{}))(t)
	if result.Resumed != 0 || result.Sent != store.size(packsPrefix) {
		t.Errorf("%+v, and %d bytes of packs", result, store.size(packsPrefix))
	}
	check(t, restores(r, result.ID, v2))
}

// A writer that is paused before any one of its writes, while another takes over or a prune gives
// it up, fails or leaves a sound copy.
func TestStaleWriter(t *testing.T) {
	ctx := t.Context()
	start := newMemory()
	r, v1 := create(t, start, nil).small(), firstVersion(12)
	r.workers = 1
	v2 := v1.next(func(v *version) { v.write(0, 8) })
	v3 := v2.next(func(v *version) { v.write(0, 12) })
	copyOf(t, r, v1)
	for _, pause := range []time.Duration{0, DefaultGrace} {
		for _, successor := range []*version{v2, v3} {
			conflicts := 0
			for step := int64(1); ; step++ {
				store := start.clone()
				var puts atomic.Int64
				result, err := r.on(hooked{store, func(op, _ string, request func() error) error {
					if op == "put" && puts.Add(1) == step {
						store.age(pause)
						_, copyErr := r.on(store).Copy(ctx, successor, successor.options())
						forgetErr := forgetOlder(ctx, r.on(store), 1)
						_, pruneErr := r.on(store).Prune(ctx, PruneOptions{})
						if err := errors.Join(copyErr, forgetErr, pruneErr); err != nil {
							t.Error(err)
						}
					}
					return request()
				}}).Copy(ctx, v2, v2.options())
				if err == nil {
					check(t, restores(r.on(store), result.ID, v2))
				} else {
					wantError(t, err, atoll.ErrConflict)
					conflicts++
				}
				check(t, allRestore(r.on(store), v1.history))
				if puts.Load() < step {
					break
				}
			}
			if conflicts == 0 {
				t.Error("the stale writer was never fenced")
			}
		}
	}
}

// badSource reports what it is told to.
type badSource struct {
	*version
	ranges              [][2]int64
	changesErr, readErr error
}

func (s badSource) Changes(_ context.Context, _ string, fn func(off, n int64, zero bool) bool) error {
	for _, r := range s.ranges {
		fn(r[0], r[1], false)
	}
	return s.changesErr
}

func (s badSource) ReadAt(context.Context, []byte, int64) error { return s.readErr }

type failingSink struct{ err error }

func (s failingSink) WriteAt(context.Context, []byte, int64) error { return s.err }

func TestBadInput(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	r, v := create(t, store, nil), firstVersion(4)
	for _, ranges := range [][][2]int64{
		{{1, PageSize}}, {{0, 1}}, {{0, -PageSize}}, {{-PageSize, PageSize}}, {{0, 5 * PageSize}}, {{PageSize, 1<<63 - PageSize}},
		{{PageSize, PageSize}, {0, PageSize}, {2 * PageSize, PageSize}},
	} {
		_, err := r.Copy(ctx, badSource{version: v, ranges: ranges}, v.options())
		wantError(t, err, atoll.ErrInvalid)
	}
	for _, src := range []badSource{{changesErr: atoll.ErrCorrupt}, {readErr: atoll.ErrCorrupt}} {
		src.version, src.ranges = v, [][2]int64{{0, PageSize}}
		_, err := r.Copy(ctx, src, v.options())
		wantError(t, err, atoll.ErrCorrupt)
	}
	for _, d := range []Description{{Medium: "m"}, {Version: "v"}, {Medium: "\xff", Version: "v"}, {Medium: "m", Version: strings.Repeat("v", MaxName+1)}} {
		_, err := r.Copy(ctx, v, CopyOptions{Description: d})
		wantError(t, err, atoll.ErrInvalid)
	}
	o := v.options()
	o.Metadata = make([]byte, MaxMetadata+1)
	_, err := r.Copy(ctx, v, o)
	wantError(t, err, atoll.ErrTooLarge)
	for _, id := range []string{"", "x", "../atoll-remote", strings.Repeat("0", 24) + "-1-1"} {
		wantError(t, r.Forget(ctx, id), atoll.ErrInvalid)
	}
	if copies := must(r.List(ctx, ""))(t); len(copies) != 0 {
		t.Errorf("listed %+v", copies)
	}

	o.Metadata = o.Metadata[1:]
	id := must(r.Copy(ctx, v, o))(t).ID
	_, restoreErr := r.Restore(ctx, id, failingSink{atoll.ErrCorrupt}, RestoreOptions{})
	wantError(t, restoreErr, atoll.ErrCorrupt)
	if notes := store.names(damagePrefix); len(notes) != 0 {
		t.Errorf("errors of the source and the sink were blamed on the store: %v", notes)
	}
	check(t, restores(r, id, v))
}
