package fs

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A copy shares the pages of what it was made from, until one of both writes there.
func TestCopyShares(t *testing.T) {
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	want := map[string][]byte{}
	make1 := func(name string) uint64 {
		a, err := u.Make(Root, name, Make{})
		no(t, err)
		return a.Ino
	}
	inos := map[string]uint64{"a": make1("a"), "b": make1("b"), "c": make1("c")}
	data := make([]byte, 3<<20+777)
	rng := rand.NewChaCha8([32]byte{1})
	_, _ = rng.Read(data)
	no(t, u.Write(t.Context(), inos["a"], data, 0, false))
	want["a"] = data
	for _, to := range []string{"b", "c"} {
		n, err := u.Copy(t.Context(), inos["a"], 0, inos[to], 0, 1<<30)
		no(t, err)
		if n != int64(len(data)) {
			t.Fatalf("copied %d bytes of %d", n, len(data))
		}
		want[to] = slices.Clone(data)
	}
	list, err := f.index.sharedIn(f.index.DB, run{0, 1 << 40})
	no(t, err)
	if len(list) != 1 || list[0].users != 3 || list[0].n != 769 {
		t.Fatalf("shared pages: %+v", list)
	}
	look := func() {
		t.Helper()
		for name, ino := range inos {
			got := make([]byte, len(want[name])+1)
			n, err := u.Read(t.Context(), ino, got, 0)
			no(t, err)
			if !bytes.Equal(got[:n], want[name]) {
				t.Fatalf("%s differs", name)
			}
		}
		no(t, f.Check(t.Context()))
	}
	look()
	for name, at := range map[string]int{"a": 100, "b": 1 << 20, "c": len(data) - 5} {
		no(t, u.Write(t.Context(), inos[name], []byte(name), int64(at), false))
		copy(want[name][at:], name)
		no(t, u.Fsync(t.Context(), inos[name]))
		look()
	}
	no(t, u.Unlink(Root, "a"))
	delete(inos, "a")
	look()
	no(t, u.Unlink(Root, "b"))
	delete(inos, "b")
	look()
	if list, err = f.index.sharedIn(f.index.DB, run{0, 1 << 40}); err != nil || len(list) > 0 {
		t.Fatalf("still shared: %+v, %v", list, err)
	}
	u.Close()
	no(t, f.Close(t.Context()))
}
