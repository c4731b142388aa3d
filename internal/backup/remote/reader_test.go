package remote

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// readChecked returns the error of a read, and fails the test if it succeeds with wrong data.
func readChecked(t *testing.T, r *Reader, v *version, page, count uint64) error {
	t.Helper()
	got, want := bytes.Repeat([]byte{0xEE}, int(count)*PageSize), make([]byte, PageSize)
	if err := r.ReadAt(t.Context(), got, int64(page)*PageSize); err != nil {
		return err
	}
	for i := range count {
		if fillPage(want, v.seeds[page+i]); !bytes.Equal(got[i*PageSize:][:PageSize], want) {
			t.Fatalf("page %d of %s has other data", page+i, v.name)
		}
	}
	return nil
}

func TestReaderMatchesEveryVersion(t *testing.T) {
	r, random, v := create(t, newMemory(), nil).small(), rand.New(rand.NewPCG(1, 2)), firstVersion(200)
	for range 30 {
		reader := must(r.NewReader(t.Context(), copyOf(t, r, v).ID, nil))(t)
		for range min(v.pages, 10) {
			page := random.Uint64N(v.pages)
			check(t, readChecked(t, reader, v, page, random.Uint64N(v.pages-page+1)))

			off := random.Int64N(v.Size())
			end, first, wasHole := off+random.Int64N(v.Size()-off+1), true, false
			check(t, reader.Extents(t.Context(), off, end-off, func(n int64, hole bool) bool {
				if n <= 0 || !first && hole == wasHole {
					t.Fatalf("the range of %d bytes at %d is empty or continues the last", n, off)
				}
				for p := off / PageSize; p*PageSize < off+n; p++ {
					if seed := v.seeds[uint64(p)]; seed != zeroSeed && hole != (seed == 0) {
						t.Fatalf("page %d of %s: hole is %v", p, v.name, hole)
					}
				}
				off, first, wasHole = off+n, false, hole
				return true
			}))
			if off != end {
				t.Fatalf("the ranges end at %d, want %d", off, end)
			}
		}
		wantError(t, readChecked(t, reader, v, v.pages, 1), atoll.ErrInvalid)
		v = v.mutate(random)
	}
}

func TestReaderFollowsAPrune(t *testing.T) {
	r, old := create(t, newMemory(), testKey(t)), firstVersion(600)
	v := old.next(func(v *version) { v.write(10, 400) })
	oldID := copyOf(t, r, old).ID
	oldReader, reader := must(r.NewReader(t.Context(), oldID, nil))(t), must(r.NewReader(t.Context(), copyOf(t, r, v).ID, nil))(t)
	check(t, readChecked(t, reader, v, 0, 1)) // The reader now has the table of the first generation.
	check(t, r.Forget(t.Context(), oldID))
	if must(r.Prune(t.Context(), PruneOptions{}))(t).Rewritten == 0 {
		t.Fatal("no pack was rewritten")
	}
	check(t, readChecked(t, reader, v, 0, v.pages))
	wantError(t, readChecked(t, oldReader, old, 100, 1), atoll.ErrIO)
}

func TestReaderReportsDamageAndOutages(t *testing.T) {
	store, v := newMemory(), firstVersion(40)
	r := create(t, store, nil).small()
	id := copyOf(t, r, v).ID
	for _, name := range append(store.names("packs/"), store.names("index/")...) {
		data := make([]byte, store.size(name))
		_, _, err := store.Get(t.Context(), name, 0, data)
		check(t, err)
		data[len(data)-1] ^= 1
		lost, flipped, short := store.clone(), store.clone(), store.clone()
		check(t, lost.Delete(t.Context(), name))
		flipped.set(name, data)
		short.set(name, data[:len(data)-1])
		for _, damaged := range []*Remote{r.on(lost), r.on(flipped), r.on(short)} {
			wantError(t, readChecked(t, must(damaged.NewReader(t.Context(), id, nil))(t), v, 0, v.pages), atoll.ErrCorrupt)
			if !must(damaged.Stat(t.Context(), id))(t).Damaged {
				t.Errorf("the damage to %s was not noted", name)
			}
		}

		down := true
		reader := must(r.on(hooked{store, func(_, asked string, request func() error) error {
			if down && strings.HasPrefix(asked, name) {
				return io.ErrUnexpectedEOF
			}
			return request()
		}}).NewReader(t.Context(), id, nil))(t)
		if err := readChecked(t, reader, v, 0, v.pages); !errors.Is(err, atoll.ErrIO) || errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("without %s: %v", name, err)
		}
		down = false
		check(t, readChecked(t, reader, v, 0, v.pages))
	}
}

func TestReaderKeepsToItsShare(t *testing.T) {
	r, v, share := create(t, newMemory(), nil), firstVersion(3*MinReadCache/PageSize), budget.NewCacheShare(budget.Copies, 2*MinReadCache)
	reader := must(r.NewReader(t.Context(), copyOf(t, r, v).ID, share))(t)
	check(t, readChecked(t, reader, v, 0, v.pages))
	full := share.Used()
	share.Resize(0)
	shrunk := share.Used()
	reader.Close()
	if full <= MinReadCache || full > 2*MinReadCache || shrunk > MinReadCache || share.Used() != 0 {
		t.Errorf("the cache held %d bytes, %d when shrunk and %d when closed", full, shrunk, share.Used())
	}
}
