package fs

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func listed(t *testing.T, u *Client, dir, cookie uint64, limit int) (list []Entry) {
	t.Helper()
	no(t, u.ReadDir(dir, max(cookie, 2), func(e *Entry) bool { list = append(list, *e); return len(list) < limit }))
	return list
}

func sortedNames(t *testing.T, u *Client, dir uint64, from string, limit int) (names []string) {
	t.Helper()
	list, err := u.Sorted(dir, from, limit)
	no(t, err)
	for _, e := range list {
		names = append(names, e.Name)
	}
	return names
}

// Each job adds a name, finds one by listing, and removes it. The totals are folded as by the timer.
func TestQueuesDoNotGetSlower(t *testing.T) {
	const jobs = 1000
	all := func(t *testing.T, u *Client, dir uint64) string {
		return slices.MinFunc(listed(t, u, dir, 0, 1<<30), func(a, b Entry) int { return strings.Compare(a.Name, b.Name) }).Name
	}
	first := func(t *testing.T, u *Client, dir uint64) string { return listed(t, u, dir, 0, 1)[0].Name }
	oldest := func(t *testing.T, u *Client, dir uint64) string { return sortedNames(t, u, dir, "job", 1)[0] }
	for name, queue := range map[string]struct {
		members int
		bucket  bool
		next    func(*testing.T, *Client, uint64) string
	}{
		"directory":            {50, false, all},
		"first of a directory": {maxCachedNames + 500, false, first},
		"bucket":               {50, true, oldest},
		"bucket with backlog":  {maxCachedNames + 500, true, oldest},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
				if queue.bucket {
					becomeSortedBucket(t, u)
				}
				dir, added := made(t, u, Root, "queue", modeDir, 0), 0
				add := func() { made(t, u, dir, fmt.Sprintf("job%06d", added), modeReg, 0); added++ }
				for range queue.members {
					add()
				}
				stepsPerJob := func(n int) int64 {
					before := u.f.index.steps.Load()
					for i := range n {
						add()
						no(t, u.Unlink(dir, queue.next(t, u, dir)))
						if i%100 == 99 {
							no(t, u.f.fold(t.Context()))
						}
					}
					return (u.f.index.steps.Load() - before) / int64(n)
				}
				stepsPerJob(3 * jobs)
				if steps := stepsPerJob(jobs); steps > 50 {
					t.Errorf("after %d jobs, each takes %d steps in the index", 3*jobs, steps)
				}
				want := Usage{Files: int64(queue.members)}
				if got, err := u.Usage(t.Context(), dir); err != nil || got != want {
					t.Errorf("the totals are %+v (%v), want %+v", got, err, want)
				}
			})
		})
	}
}

func TestDiscardsSkipEarlierTombstones(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		var steps int64
		for range 100 {
			made(t, u, Root, "job", modeReg, 2*pageSize)
			no(t, u.f.writeAll(t.Context()))
			no(t, u.Unlink(Root, "job"))
			before := u.f.index.steps.Load()
			no(t, u.f.discardFreed(t.Context()))
			steps = u.f.index.steps.Load() - before
		}
		left, _, err := u.f.runs(keyFreed, dataStart, math.MaxInt64)
		if steps > 20 || len(left) > 0 || err != nil {
			t.Errorf("the last discard takes %d steps, and leaves %v (%v)", steps, left, err)
		}
	})
}

func becomeSortedBucket(t *testing.T, u *Client) {
	no(t, u.f.BecomeBucket())
	for from := key2(keyEntry, 0, 0); !u.f.index.bucket.sorted.Load(); {
		var err error
		from, err = u.f.sortSome(from)
		no(t, err)
	}
}

func TestLockFilesAreNotLookedUpAmongTheirTombstones(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		cycle := func() {
			for _, name := range []string{"index.lock", "db-journal"} {
				_, err := u.Lookup(Root, name)
				if err != ErrNotExist {
					t.Fatalf("%s after its removal: %v", name, err)
				}
				made(t, u, Root, name, modeReg, 0)
				no(t, u.Unlink(Root, name))
			}
		}
		cycle()
		before := u.f.index.steps.Load()
		for _, name := range []string{"index.lock", "db-journal"} {
			if _, err := u.Lookup(Root, name); err != ErrNotExist || u.f.index.steps.Load() != before {
				t.Errorf("%s: %v after %d steps in the index", name, err, u.f.index.steps.Load()-before)
			}
		}
		cycle()
	})
}

// Pebble sorts all range deletions of a memtable again after each.
func TestQueuesLeaveNoRangeDeletions(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		rangeDeletions := func() (n uint64) {
			no(t, u.f.index.Flush())
			levels, err := u.f.index.SSTables(pebble.WithProperties())
			no(t, err)
			for _, table := range slices.Concat(levels...) {
				n += table.Properties.NumRangeDeletions
			}
			return n
		}
		dir, before := made(t, u, Root, "queue", modeDir, 0), rangeDeletions()
		for range 20 {
			no(t, u.SetXattr(made(t, u, dir, "job", modeReg, 0), "user.a", []byte("b"), 0))
			no(t, u.Unlink(dir, "job"))
			no(t, u.f.fold(t.Context()))
		}
		if n := rangeDeletions(); n > before {
			t.Errorf("20 jobs have left %d range deletions", n-before)
		}
		for _, kind := range []byte{keyAttr, keyTell} {
			no(t, u.f.index.scan([]byte{kind}, []byte{kind + 1}, func(k, _ []byte) (bool, error) {
				return false, fmt.Errorf("key %q is left", k)
			}))
		}
	})
}

// The cache's answers are compared with the index's, through all kinds of changes and with ranges that begin anywhere.
func TestCachedNamesMatchTheIndex(t *testing.T) {
	seed := tiertest.Seed(t)
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		becomeSortedBucket(t, u)
		r, f := rand.New(rand.NewPCG(seed, 1)), u.f
		dirs := []uint64{made(t, u, Root, "a", modeDir, 0), made(t, u, Root, "b", modeDir, 0)}
		pick := func() (uint64, string) { return dirs[r.IntN(2)], fmt.Sprint(r.IntN(300)) }
		for i := range maxCachedNames - 100 { // The first directory's range fills up.
			made(t, u, dirs[0], fmt.Sprint("1old", i), modeReg, 0)
		}
		for range 60 {
			dir, name := pick()
			start := key2(keyEntry, dir, cookieOf(name)*uint64(r.IntN(2)))
			from := [][]byte{start.two(), sortedKey(dir, name[:r.IntN(2)])}[r.IntN(2)]
			end := key1(from[0], dir+1)
			f.index.names.noteWaste(dirKey(from), 0)
			var load sync.WaitGroup
			load.Go(func() { f.loadNames(from, end.one()) })
			for range 40 {
				changeName(t, u, r, pick)
			}
			load.Wait()
			var got, want []string
			collect := func(list *[]string) func(k, v []byte) (bool, error) {
				return func(k, v []byte) (bool, error) { *list = append(*list, string(k)+string(v)); return true, nil }
			}
			no(t, f.scanNames(from, collect(&got)))
			no(t, f.index.scan(from, end.one(), collect(&want)))
			if !slices.Equal(got, want) {
				t.Fatalf("from %q the cache lists %d names and the index %d, or others", from, len(got), len(want))
			}
		}
		c := &f.index.names
		c.mu.Lock()
		defer c.mu.Unlock()
		c.shrink(maxNameCacheBytes + 1)
		if c.used.Load() != 0 {
			t.Errorf("the empty cache counts %d bytes", c.used.Load())
		}
	})
}

func TestChangesDuringALoadOfNames(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		f, dir := u.f, made(t, u, Root, "queue", modeDir, 0)
		from, end := key1(keyEntry, dir), key1(keyEntry, dir+1)
		made(t, u, dir, "old", modeReg, 0)
		f.index.names.noteWaste(dirKey(from.one()), 0)
		f.loadNames(from.one(), end.one())
		d, r := f.index.names.beginLoad(from.one())
		no(t, u.Rename(dir, "old", dir, "new", 0))
		f.index.names.endLoad(dirKey(from.one()), d, r, 0, nil)
		if list := listed(t, u, dir, 0, 10); len(list) != 1 || list[0].Name != "new" {
			t.Errorf("the directory has %v", list)
		}
	})
}

func changeName(t *testing.T, u *Client, r *rand.Rand, pick func() (uint64, string)) {
	dir, name := pick()
	otherDir, otherName := pick()
	var err error
	switch r.IntN(8) {
	case 0:
		err = u.Unlink(dir, name)
	case 1:
		err = u.Rename(dir, name, otherDir, otherName, 0)
	case 2:
		err = u.Rename(dir, name, otherDir, otherName, RenameExchange)
	case 3:
		_, err = u.Make(dir, name, Make{Mode: modeDir})
	default:
		err = putObject(t, u, dir, name, 0)
	}
	if !slices.Contains([]error{nil, ErrExist, ErrNotExist, ErrIsDir, ErrNotDir}, err) {
		t.Fatal(err)
	}
}
