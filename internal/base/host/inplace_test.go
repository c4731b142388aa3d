package host

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestSameBlocks(t *testing.T) {
	const unwritten, shared, last = 0x800, 0x2000, 0x1
	at := func(logical, physical, length uint64, flags uint32) extent {
		return extent{logical: logical, physical: physical, length: length, flags: flags}
	}
	synced := []extent{at(0, 100, 10, 0), at(10, 500, 10, last)}
	for name, c := range map[string]struct {
		now  []extent
		want bool
	}{
		"unchanged": {synced, true},
		"split":     {[]extent{at(4, 104, 2, 0), at(6, 106, 4, 0), at(10, 500, 5, 0)}, true},
		"moved":     {[]extent{at(0, 100, 10, 0), at(10, 700, 10, 0)}, false},
		"hole":      {[]extent{at(0, 100, 9, 0), at(10, 500, 10, 0)}, false},
		"short":     {synced[:1], false},
		"unwritten": {[]extent{at(0, 100, 10, unwritten), synced[1]}, false},
		"shared":    {[]extent{synced[0], at(10, 500, 10, shared)}, false},
		"no answer": {nil, false},
	} {
		if a, b := sameBlocks(synced, c.now, 5, 15), sameBlocks(c.now, synced, 5, 15); a != c.want || b != c.want {
			t.Errorf("%s: %t, and %t the other way round, want %t", name, a, b, c.want)
		}
	}
}

// writtenFile returns a file of 64 written blocks, and a function that overwrites one and
// reports whether that was in place.
func writtenFile(t testing.TB) (File, func(block int64) bool) {
	dir, err := OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	f, err := dir.Create("file")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	if direct, known := f.(*dirFile).reallyDirect(); !dir.WholeFlush() || !direct || !known {
		tiertest.NotApplicable(t, "flushes are not shared here")
	}
	write := func(block, n int64) {
		if _, err := f.WriteAt(make([]byte, n*atoll.BlockSize), block*atoll.BlockSize); err != nil {
			t.Fatal(err)
		}
	}
	write(0, 64)
	return f, func(block int64) bool {
		write(block, 1)
		in := f.InPlace(block*atoll.BlockSize, atoll.BlockSize)
		if !in {
			if err := f.Sync(); err != nil {
				t.Fatal(err)
			}
		}
		return in
	}
}

func TestInPlace(t *testing.T) {
	_, overwrite := writtenFile(t)
	if overwrite(0) {
		t.Error("in place before the file was ever synced")
	}
	if !overwrite(1) || !overwrite(63) {
		t.Error("not in place in synced blocks")
	}
	if overwrite(64) {
		t.Error("in place beyond the end")
	}
	if overwrite(70) {
		t.Error("in place in a hole")
	}
}

func BenchmarkInPlace(b *testing.B) {
	f, overwrite := writtenFile(b)
	overwrite(0)
	b.ReportAllocs()
	for b.Loop() {
		if !f.InPlace(atoll.BlockSize, 2*atoll.BlockSize) {
			b.Fatal("not in place")
		}
	}
}
