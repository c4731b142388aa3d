package offsite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// fillable is a store that can be full. It remembers the last object under each top directory.
type fillable struct {
	objstore.Store
	full bool
	last sync.Map

	onGet func(name string) // onGet precedes each read unless it is nil.
}

func (s *fillable) Get(ctx context.Context, name string, off int64, p []byte) (int, int64, error) {
	if s.onGet != nil {
		s.onGet(name)
	}
	return s.Store.Get(ctx, name, off, p)
}

func (s *fillable) Put(ctx context.Context, name string, data []byte) error {
	if s.full {
		return atoll.ErrNoSpace
	}
	dir, _, _ := strings.Cut(name, "/")
	s.last.Store(dir, name)
	return s.Store.Put(ctx, name, data)
}

// vault is a cluster with one store.
type vault struct {
	*Runner
	t       *testing.T
	remote  catalog.Remote
	objects *fillable
	store   *Store
	media   map[string]catalog.Medium

	partSize int // partSize is that of the retention passes.
}

func newVault(t *testing.T, names ...string) *vault {
	tiertest.Standard(t)
	ctx, log, memory := t.Context(), slog.New(slog.DiscardHandler), kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { memory.Close() })
	cat, err := catalog.Open(ctx, memory.Client("a"), log)
	v := &vault{Runner: &Runner{cat: cat, opts: Options{Log: log}}, t: t, media: map[string]catalog.Medium{}}
	v.ok(nil, err)
	t.Cleanup(func() { cat.Close() })
	v.ok(cat.Init(ctx, catalog.Cluster{Level: catalog.Level}))
	v.remote = catalog.Remote{Name: "vault", Kind: catalog.RemoteDirectory, Address: filepath.Join(t.TempDir(), "store")}
	v.ok(cat.AddRemote(ctx, v.remote))
	v.store, err = Create(ctx, v.remote)
	v.ok(nil, err)
	t.Cleanup(func() { v.store.Close() })
	v.objects = &fillable{Store: v.store.objects}
	v.store.Remote, err = remote.Open(ctx, v.objects, remote.Options{Plaintext: true})
	v.ok(nil, err)
	for _, name := range names {
		v.media[name], err = cat.CreateMedium(ctx, catalog.Medium{Name: name, Kind: catalog.KindVolume, Size: 1 << 20})
		v.ok(nil, err)
		v.keep(name, "daily=1")
	}
	return v
}

func (v *vault) ok(_ any, err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v *vault) keep(name, keep string) {
	v.ok(v.cat.UpdateRemoteCopy(v.t.Context(), v.media[name], "vault", func(c *catalog.RemoteCopy) { c.Scheduled, c.Keep = true, keep }))
}

func (v *vault) source(name string) string {
	return sourceName(v.cat.State().Cluster.ID, v.media[name].ID)
}

func (v *vault) record(name string) catalog.RemoteCopy {
	return v.cat.State().CopiesOf(v.media[name].ID)["vault"]
}

// add stores a group of copies, and returns the ID of the last.
func (v *vault) add(version uint64, names ...string) (id string) {
	group := catalog.CopyGroup{Series: fmt.Sprint(names), ID: fmt.Sprint(names, version), Time: monday, Size: len(names)}
	for _, name := range names {
		meta, err := json.Marshal(Metadata{Format: metadataFormat, Name: name, Version: version, Scheduled: true, Member: group})
		v.ok(nil, err)
		d := remote.Description{Medium: v.source(name), Version: fmt.Sprint(version), Time: monday, Metadata: meta}
		result, err := v.store.Copy(v.t.Context(), ones(remote.PageSize), remote.CopyOptions{Description: d})
		v.ok(nil, err)
		id = result.ID
	}
	return id
}

// damageLast overwrites the newest object under a top directory.
func (v *vault) damageLast(dir string) {
	name, _ := v.objects.last.Load(dir)
	v.ok(nil, v.objects.Put(v.t.Context(), fmt.Sprint(name), []byte("damaged")))
}

// retain applies retention as a job of a medium does, and checks which copies remain.
func (v *vault) retain(name string, mayRead bool, want string) error {
	v.t.Helper()
	j := &job{RemoteJob: catalog.RemoteJob{Remote: "vault", Medium: v.media[name].ID}}
	pass := retentionPass{Runner: v.Runner, store: v.store, job: j, mayRead: mayRead, partSize: v.partSize}
	failure := pass.run(v.t.Context())
	if list, err := v.store.Listing(v.t.Context(), ""); err != nil || labels(list.Copies()) != want {
		v.t.Errorf("copies %q, want %q; %v", labels(list.Copies()), want, err)
	}
	return failure
}

func TestUnnotedDamageOutlastsItsCopy(t *testing.T) {
	v, ctx := newVault(t, "a"), t.Context()
	v.add(1, "a")
	v.damageLast("packs")
	id := v.add(2, "a")
	v.objects.full = true
	v.recordDamage(ctx, v.store, v.source("a"), id)
	v.ok(nil, v.store.Forget(ctx, id))
	v.ok(Reconcile(ctx, v.cat, v.cat.State(), v.store))
	if c := v.record("a"); !c.Damage.Unnoted || c.Last.ID != "" {
		t.Errorf("after the copy was forgotten: %+v", c)
	}
	if _, damage, _ := assess(v.record("a"), nil, nil); damage.Unnoted {
		t.Error("damage without a copy")
	}
	for _, v.objects.full = range []bool{true, false} {
		if v.ok(v.readAll(ctx, v.store, v.source("a"))); v.record("a").Damage.Unnoted != v.objects.full {
			t.Errorf("full is %v: %+v", v.objects.full, v.record("a"))
		}
	}
}

func TestUnnotedDamageSuspendsItsSeries(t *testing.T) {
	t.Run("at once", func(t *testing.T) { suspendSeries(t, 0) })
	t.Run("in parts", func(t *testing.T) { suspendSeries(t, 1) })
}

func suspendSeries(t *testing.T, partSize int) {
	v := newVault(t, "a", "b", "c")
	v.partSize = partSize
	var id string
	for i := range uint64(3) {
		v.add(i+1, "c")
		id = v.add(i+1, "a", "b")
	}
	v.damageLast("packs")
	v.objects.full = true
	if v.recordDamage(t.Context(), v.store, v.source("b"), id); !v.record("b").RetentionDue {
		t.Error("no verification is due")
	}
	v.ok(nil, v.retain("a", false, "a@1 a@2 a@3 b@1 b@2 b@3 c@3"))
	v.ok(nil, v.retain("", true, "a@2 a@3 b@2 b@3 c@3"))
}

// A pass that holds one medium at a time still counts whole groups.
func TestRetentionInParts(t *testing.T) {
	v := newVault(t, "a", "b", "c")
	v.partSize = 1
	var last string
	for i := range uint64(3) {
		last = v.add(i+1, "a", "b", "c")
	}
	v.ok(nil, v.store.Forget(t.Context(), last))
	parts, err := v.store.ListInParts(t.Context(), 2)
	if err != nil || len(parts) != 3 {
		t.Fatalf("%d parts: %v", len(parts), err)
	}
	v.ok(nil, v.retain("a", true, "a@2 a@3 b@2 b@3 c@2"))
	v.add(4, "a", "b", "c")
	v.ok(nil, v.retain("a", true, "a@4 b@4 c@4"))
}

// A retention that resumes after the groups were counted waits for the next pass, which knows the group of c's only copy.
func TestRetentionResumedDuringAPass(t *testing.T) {
	v := newVault(t, "a", "b", "c")
	v.partSize = 1
	for i := range uint64(4) {
		v.add(i+1, "a", "b", "c")
	}
	list, err := v.store.Listing(t.Context(), "")
	v.ok(nil, err)
	for _, c := range list.Copies() {
		if strings.Contains("b@1 c@2 c@3 c@4", labels([]Copy{c})) {
			v.ok(nil, v.store.Forget(t.Context(), c.ID))
		}
	}
	schedule := func(on bool) {
		for _, rec := range v.media {
			v.ok(v.cat.UpdateRemoteCopy(t.Context(), rec, "vault", func(c *catalog.RemoteCopy) { c.Scheduled, c.Keep = on, "daily=1" }))
		}
	}
	schedule(false)
	var read sync.Map
	resume := sync.OnceFunc(func() { schedule(true) })
	v.objects.onGet = func(name string) {
		if _, again := read.LoadOrStore(name, true); again {
			resume()
		}
	}
	v.ok(nil, v.retain("", true, "a@1 a@2 a@3 a@4 b@2 b@3 b@4 c@1"))
	v.ok(nil, v.retain("", true, "a@1 a@3 a@4 b@3 b@4 c@1"))
}

func TestRetentionPassesDamagedMedia(t *testing.T) {
	v := newVault(t, "a", "b", "c")
	for name := range v.media {
		v.add(1, name)
		if v.add(2, name); name != "a" {
			v.damageLast("index")
		}
	}
	if err := v.retain("a", true, "a@2 b@2 c@2"); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("retention returned %v", err)
	}
	for name := range v.media {
		if c := v.record(name); (c.Error != "" && c.Lasting) != (name != "a") {
			t.Errorf("%s has the error %q", name, c.Error)
		}
	}
}

func TestChangedRetentionStartsOneJob(t *testing.T) {
	v := newVault(t, "a", "b")
	for i, keep := range []string{"daily=2", "daily=3"} {
		v.keep("a", keep)
		v.keep("b", keep)
		v.ok(nil, v.startRetention(t.Context(), v.cat.State()))
		if jobs := v.cat.State().RemoteJobs.Len(); jobs != 1 || v.record("b").RetentionDue != (i > 0) {
			t.Errorf("%s: %d jobs, %+v", keep, jobs, v.record("b"))
		}
	}
}

func TestRetentionSparesFailedRestore(t *testing.T) {
	t.Run("one copy", func(t *testing.T) { spareFailedRestore(t, false, "a@2 a@4") })
	t.Run("versions", func(t *testing.T) { spareFailedRestore(t, true, "a@1 a@2 a@4") })
}

func spareFailedRestore(t *testing.T, versions bool, want string) {
	v, ctx := newVault(t, "a"), t.Context()
	first, id := v.add(1, "a"), v.add(2, "a")
	v.add(3, "a")
	v.add(4, "a")
	target := catalog.Medium{Name: "target", Kind: catalog.KindVolume, Size: 1 << 20}
	settings.Incomplete.Set(&target, "vault")
	target, err := v.cat.CreateMedium(ctx, target)
	v.ok(nil, err)
	v.ok(v.cat.AddRemoteJob(ctx, catalog.RemoteJob{
		Kind: catalog.JobRestore, Remote: "vault", Medium: target.ID, CopyID: id, Ended: monday, Error: "failed", Position: "1", Versions: versions,
	}))
	v.ok(nil, v.forgetJobs(ctx, v.cat.State(), monday.AddDate(1, 0, 0)))
	v.ok(nil, v.retain("a", true, want))
	p := &publisher{cat: v.cat, remote: v.remote, store: v.store, leases: map[string]time.Time{}}
	v.ok(nil, p.updateLeases(ctx, v.cat.State()))
	if leased, err := v.store.Leased(ctx, id); !leased {
		t.Errorf("the copy has no lease: %v", err)
	}
	if leased, err := v.store.Leased(ctx, first); leased != versions {
		t.Errorf("the earlier copy has a lease: %v, %v", leased, err)
	}
	v.ok(v.cat.TrashMedium(ctx, target, catalog.Trash{}))
	v.ok(nil, p.updateLeases(ctx, v.cat.State()))
	v.ok(nil, v.retain("a", true, "a@4"))
}
