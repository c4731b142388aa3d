package pebblefs_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// branch is a store with small tables, and a map that has the same.
type branch struct {
	*pebble.DB
	t     *testing.T
	fs    *vfs.MemFS
	model map[string]string
	reads atomic.Int64
}

func openBranch(t *testing.T, fs *vfs.MemFS, model map[string]string, readOnly bool) *branch {
	w := &branch{t: t, fs: fs, model: model}
	o := &pebble.Options{ReadOnly: readOnly, FormatMajorVersion: pebble.FormatNewest}
	o.FS = errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt {
			w.reads.Add(1)
		}
		return nil
	}))
	o.Levels[0].BlockSize, o.TargetFileSizes[0] = 128, 16<<10
	x, err := pebblefs.OpenIndexOn(o.FS, pebblefs.IndexOptions{Pebble: o})
	check(t, err)
	w.DB = x.DB
	t.Cleanup(func() { check(t, x.Close(context.Background())) })
	return w
}

func numbered(i int) []byte { return fmt.Appendf(nil, "K%06d", i) }

// filled returns a branch with n keys in its lowest level.
func filled(t *testing.T, n int) *branch {
	w := openBranch(t, vfs.NewCrashableMem(), map[string]string{}, false)
	for i := range n {
		w.set(i, fmt.Sprint(i))
	}
	check(t, w.Compact(context.Background(), numbered(0), numbered(n), false))
	return w
}

func (w *branch) fork(readOnly bool) *branch {
	check(w.t, w.LogData(nil, pebble.Sync))
	return openBranch(w.t, w.fs.CrashClone(vfs.CrashCloneCfg{}), maps.Clone(w.model), readOnly)
}

func (w *branch) set(i int, val string) {
	check(w.t, w.Set(numbered(i), []byte(val), pebble.NoSync))
	w.model[string(numbered(i))] = "=" + val
}

func (w *branch) del(i int) {
	check(w.t, w.Delete(numbered(i), pebble.NoSync))
	delete(w.model, string(numbered(i)))
}

// compare checks the first differences from another branch.
func (w *branch) compare(from *branch, most int) {
	w.t.Helper()
	var want, have []string
	both := maps.Clone(w.model)
	maps.Copy(both, from.model)
	for k := range both {
		if from.model[k] != w.model[k] {
			want = append(want, k+" "+from.model[k]+" "+w.model[k])
		}
	}
	slices.Sort(want)
	want = want[:min(len(want), most)]
	text := func(val []byte) string {
		if val == nil {
			return ""
		}
		return "=" + string(val)
	}
	check(w.t, pebblefs.Diff(context.Background(), from.DB, w.DB, 'K', func(key, was, is []byte) bool {
		have = append(have, string(key)+" "+text(was)+" "+text(is))
		return len(have) < most
	}))
	if !slices.Equal(have, want) {
		w.t.Fatalf("%d differences, want %d:\n%.500s\n%.500s", len(have), len(want), fmt.Sprint(have), fmt.Sprint(want))
	}
}

// Any two states in a tree of versions and clones, whose tables get the same numbers, differ as
// maps do.
func TestDiffModel(t *testing.T) {
	tiertest.Standard(t)
	const n = 5000
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			heads := []*branch{filled(t, n)}
			all := []*branch{heads[0], heads[0].fork(true)}
			for range 60 {
				w, near := heads[r.IntN(len(heads))], r.IntN(n)
				for range r.IntN(20) {
					w.set(near+r.IntN(50), "xy"[:r.IntN(3)])
					w.del(near + r.IntN(50))
				}
				switch x := r.IntN(40); {
				case x < 10:
					check(t, w.Flush())
				case x < 14:
					check(t, w.Compact(context.Background(), numbered(near), numbered(near+50), false))
				case x < 18:
					all = append(all, w.fork(true))
				case x < 21:
					heads = append(heads, w.fork(false))
					all = append(all, heads[len(heads)-1])
				case x == 21:
					check(t, w.DeleteRange([]byte("K"), []byte("L"), nil))
					clear(w.model)
				}
				w.compare(all[r.IntN(len(all))], 2*n)
				all[r.IntN(len(all))].compare(w, 1+r.IntN(50))
			}
		})
	}
}

func TestDiffReadsWhatChanged(t *testing.T) {
	tiertest.Standard(t)
	const n = 50_000
	w := filled(t, n)
	old := w.fork(true)
	w.set(7, "new")
	w.del(n / 2)
	check(t, w.Flush())
	w.del(n - 1)
	w.compare(old, n)
	few := old.reads.Swap(0)
	filled(t, 1).compare(old, n)
	if all := old.reads.Load(); few*10 > all {
		t.Errorf("%d reads for three changes, %d for all keys", few, all)
	}
}

// Compactions leave pieces of a deleted range, which hide keys of tables that both have.
func TestDiffRestOfRange(t *testing.T) {
	const n = 5000
	w := filled(t, n)
	old := w.fork(true)
	check(t, w.DeleteRange(numbered(10), numbered(11), nil), w.Flush())
	delete(w.model, string(numbered(10)))
	w.compare(old, n)
}
