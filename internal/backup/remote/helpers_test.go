package remote

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// rounds returns how often a seeded test runs.
func rounds(n int) uint64 {
	if tiertest.FullSize() {
		n *= 50
	}
	return uint64(n)
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func wantError(t testing.TB, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got error %v, want %v", err, kind)
	}
}

// memory is a store whose objects are all a minute old.
type memory struct {
	mu      sync.Mutex
	objects map[string][]byte
	stored  map[string]time.Time
	behind  time.Duration // behind is an additional lag of the store's clock.
}

// ticks makes the stores' clocks advance where the test's stands still.
var ticks atomic.Int64

func newMemory() *memory {
	return &memory{objects: map[string][]byte{}, stored: map[string]time.Time{}}
}

func (m *memory) clone() *memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &memory{objects: maps.Clone(m.objects), stored: maps.Clone(m.stored)}
}

func (m *memory) set(name string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.objects[name], m.stored[name] = bytes.Clone(data), time.Now().Add(time.Duration(ticks.Add(2))-time.Minute-m.behind)
}

// age makes all objects older.
func (m *memory) age(d time.Duration) {
	for name, at := range m.stored {
		m.stored[name] = at.Add(-d)
	}
}

func (m *memory) names(prefix string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.objects)), func(n string) bool { return !strings.HasPrefix(n, prefix) })
}

func (m *memory) size(prefix string) (size int64) {
	for _, name := range m.names(prefix) {
		size += int64(len(m.objects[name]))
	}
	return size
}

func (m *memory) Put(ctx context.Context, name string, data []byte) error {
	if ctx.Err() == nil {
		m.set(name, data)
	}
	return ctx.Err()
}

func (m *memory) Get(ctx context.Context, name string, off int64, p []byte) (int, int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	data, ok := m.objects[name]
	if !ok {
		return 0, 0, fmt.Errorf("read %s: %w", name, atoll.ErrNotExist)
	}
	return copy(p, data[min(off, int64(len(data))):]), int64(len(data)), ctx.Err()
}

func (m *memory) List(ctx context.Context, prefix, after string, fn func(objstore.Object) bool) error {
	var list []objstore.Object
	m.mu.Lock()
	for name, data := range m.objects {
		if name > after && strings.HasPrefix(name, prefix) {
			list = append(list, objstore.Object{Name: name, Size: int64(len(data)), Modified: m.stored[name]})
		}
	}
	m.mu.Unlock()
	slices.SortFunc(list, func(a, b objstore.Object) int { return strings.Compare(a.Name, b.Name) })
	for _, o := range list {
		if !fn(o) {
			break
		}
	}
	return ctx.Err()
}

func (m *memory) Delete(ctx context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() == nil {
		delete(m.objects, name)
	}
	return ctx.Err()
}

func (m *memory) Close() error { return nil }

// hooked passes each request through around, and lists two objects to a request.
type hooked struct {
	objstore.Store
	around func(op, name string, request func() error) error
}

func (h hooked) Put(ctx context.Context, name string, data []byte) error {
	return h.around("put", name, func() error { return h.Store.Put(ctx, name, data) })
}

func (h hooked) Get(ctx context.Context, name string, off int64, p []byte) (n int, size int64, err error) {
	err = h.around("get", name, func() (err error) {
		n, size, err = h.Store.Get(ctx, name, off, p)
		return err
	})
	return n, size, err
}

func (h hooked) Delete(ctx context.Context, name string) error {
	return h.around("delete", name, func() error { return h.Store.Delete(ctx, name) })
}

func (h hooked) List(ctx context.Context, prefix, after string, fn func(objstore.Object) bool) error {
	for {
		var page []objstore.Object
		err := h.around("list", prefix, func() error {
			return h.Store.List(ctx, prefix, after, func(o objstore.Object) bool {
				page = append(page, o)
				return len(page) < 2
			})
		})
		if err != nil {
			return err
		}
		for _, o := range page {
			if after = o.Name; !fn(o) {
				return nil
			}
		}
		if len(page) < 2 {
			return nil
		}
	}
}

var errInjected = fmt.Errorf("injected: %w", atoll.ErrUnavailable)

// version is a Source. Its pages are made from seeds, and a page without one is a hole.
type version struct {
	name    string
	pages   uint64
	seeds   map[uint64]uint64
	history map[string]*version // history has the medium's versions.
}

// zeroSeed makes a page that is written, but with zeros. Other odd seeds make compressible pages.
const zeroSeed = 1

func fillPage(p []byte, seed uint64) {
	clear(p)
	if seed <= zeroSeed {
		return
	}
	random, n := rand.NewPCG(seed, 0), PageSize
	if seed%2 == 1 {
		n = 64
	}
	for i := 0; i < n; i += 8 {
		binary.LittleEndian.PutUint64(p[i:], random.Uint64())
	}
}

// firstVersion returns a medium that is full of incompressible pages.
func firstVersion(pages uint64) *version {
	return (&version{pages: pages, seeds: map[uint64]uint64{}, history: map[string]*version{}}).next(func(v *version) { v.write(0, pages) })
}

func (v *version) next(change func(*version)) *version {
	n := &version{fmt.Sprint("v", len(v.history)+1), v.pages, maps.Clone(v.seeds), v.history}
	v.history[n.name] = n
	change(n)
	return n
}

// write gives pages new, incompressible contents.
func (v *version) write(page, count uint64) {
	for end := min(page+count, v.pages); page < end; page++ {
		v.seeds[page] = (page<<16 + uint64(len(v.history))) << 1
	}
}

// mutate returns a version with random writes, holes, zeros and perhaps another size.
func (v *version) mutate(random *rand.Rand) *version {
	return v.next(func(v *version) {
		if random.IntN(5) == 0 {
			v.pages = max(4, v.pages+random.Uint64N(17)) - min(8, v.pages/2)
			maps.DeleteFunc(v.seeds, func(page, _ uint64) bool { return page >= v.pages })
		}
		for range random.IntN(6) {
			first, kind := random.Uint64N(v.pages), random.IntN(6)
			for page, end := first, min(v.pages, first+1+random.Uint64N(8)); page < end; page++ {
				switch kind {
				case 0:
					delete(v.seeds, page)
				case 1:
					v.seeds[page] = zeroSeed
				default:
					v.seeds[page] = 2 + random.Uint64N(1<<60)
				}
			}
		}
	})
}

func (v *version) Size() int64 { return int64(v.pages) * PageSize }

func (v *version) Changes(_ context.Context, since string, fn func(off, n int64, zero bool) bool) error {
	pages := maps.Clone(v.seeds)
	var old map[uint64]uint64
	if since == SinceOrigin { // Clones begin as the first version.
		since = "v1"
	}
	if since != "" {
		old = v.history[since].seeds
		maps.Copy(pages, old)
	}
	var list []extent
	for _, page := range slices.Sorted(maps.Keys(pages)) {
		if e := (extent{page: page, count: 1}); page < v.pages && old[page] != v.seeds[page] {
			if v.seeds[page] != 0 {
				e.pack, e.slot = unsentPack(), page
			}
			list = appendExtent(list, e)
		}
	}
	for _, e := range list {
		if !fn(int64(e.page)*PageSize, e.bytes(), e.hole()) {
			break
		}
	}
	return nil
}

func (v *version) ReadAt(_ context.Context, p []byte, off int64) error {
	for i := 0; i < len(p); i += PageSize {
		fillPage(p[i:i+PageSize], v.seeds[uint64(off+int64(i))/PageSize])
	}
	return nil
}

const testMedium = "cluster-1/medium-7"

// options offers every other version as a base.
func (v *version) options() CopyOptions {
	return CopyOptions{
		Description: Description{Medium: testMedium, Version: v.name, Time: time.Unix(1e9, 0), Metadata: []byte("settings of " + v.name)},
		Bases:       slices.Collect(maps.Keys(v.history)),
	}
}

// checker is a Sink that compares with a version.
type checker struct {
	want *version
	mu   sync.Mutex
	seen map[uint64]bool
}

var errWrongData = errors.New("wrong data")

func (c *checker) WriteAt(_ context.Context, p []byte, off int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var want [PageSize]byte
	for page := uint64(off / PageSize); len(p) > 0; page, p = page+1, p[PageSize:] {
		if fillPage(want[:], c.want.seeds[page]); c.seen[page] || page >= c.want.pages || !bytes.Equal(p[:PageSize], want[:]) {
			return fmt.Errorf("page %d of %s: %w", page, c.want.name, errWrongData)
		}
		c.seen[page] = true
	}
	return nil
}

// restores returns nil if a copy restores to exactly a version.
func restores(r *Remote, id string, v *version) error {
	c := &checker{want: v, seen: map[uint64]bool{}}
	if _, err := r.Restore(context.Background(), id, c, RestoreOptions{}); err != nil {
		return err
	}
	for page, seed := range v.seeds {
		if seed > zeroSeed && !c.seen[page] {
			return fmt.Errorf("page %d of %s is missing: %w", page, v.name, errWrongData)
		}
	}
	return nil
}

// allRestore returns nil if every listed copy restores to its version.
func allRestore(r *Remote, history map[string]*version) error {
	copies, err := r.List(context.Background(), "")
	for _, c := range copies {
		if c.Damaged {
			return fmt.Errorf("copy %s is listed as damaged", c.ID)
		}
		if err := restores(r, c.ID, history[c.Version]); err != nil {
			return err
		}
	}
	return err
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testKeyText is 32 times the byte 42.
const testKeyText = "AGE-SECRET-KEY-19G4Z52329G4Z52329G4Z52329G4Z52329G4Z52329G4Z52329G4QX68XRW"

func testKey(t testing.TB) *Key { return must(ParseKey(testKeyText))(t) }

func create(t testing.TB, store objstore.Store, key *Key) *Remote {
	t.Helper()
	return must(Open(context.Background(), store, Options{Key: key, Plaintext: key == nil, Create: true}))(t)
}

// small makes a few pages fill many packs, blocks and batches.
func (r *Remote) small() *Remote {
	r.packPages, r.blockExtents, r.batchPacks, r.workers = 6, 5, 7, 2
	return r
}

// on returns the same Remote on another store.
func (r *Remote) on(store objstore.Store) *Remote {
	other := *r
	other.store = store
	return &other
}

// forgetOlder forgets all but the newest keep copies of testMedium.
func forgetOlder(ctx context.Context, r *Remote, keep int) error {
	copies, err := r.List(ctx, testMedium)
	for i := 0; i < len(copies)-keep && err == nil; i++ {
		err = r.Forget(ctx, copies[i].ID)
	}
	return err
}

func copyOf(t testing.TB, r *Remote, v *version) CopyResult {
	t.Helper()
	return must(r.Copy(context.Background(), v, v.options()))(t)
}
