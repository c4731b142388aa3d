package remote

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// lockingStore is a store in a real bucket. It counts what is locked.
type lockingStore struct {
	objstore.Bucket
	t      *testing.T
	server *s3test.Server
	config objstore.Config
	r      *Remote
	result LockResult // result is that of the last lockFor.

	mu     sync.Mutex
	locked map[string]int
	limit  int  // Unless limit is 0, Lock fails after so many objects.
	brief  bool // Each lock ends after a moment, whatever is asked.
}

func newLockingStore(t *testing.T, server *s3test.Server, config objstore.Config) *lockingStore {
	store := must(objstore.Open(config))(t)
	t.Cleanup(func() { _ = store.Close() })
	r := create(t, store, testKey(t)).small()
	return &lockingStore{Bucket: store.(objstore.Bucket), t: t, server: server, config: config, r: r}
}

func (s *lockingStore) Lock(ctx context.Context, v objstore.Version, until time.Time) error {
	s.mu.Lock()
	refused := s.limit > 0 && len(s.locked) >= s.limit
	if !refused {
		s.locked[v.Name]++
	}
	s.mu.Unlock()
	if refused {
		return errInjected
	}
	if !s.brief {
		return s.Bucket.Lock(ctx, v, until)
	}
	var err error
	for range 10 { // On a busy machine, the date may pass before the request arrives.
		if err = s.Bucket.Lock(ctx, v, time.Now().Add(2*time.Second)); !errors.Is(err, atoll.ErrInvalid) {
			break
		}
	}
	return err
}

func (s *lockingStore) LockedUntil(ctx context.Context, v objstore.Version) (time.Time, error) {
	if s.brief {
		return inDays(1), nil
	}
	return s.Bucket.LockedUntil(ctx, v)
}

// lockFor locks the copies of all versions but the named ones, and returns the names of the objects that it has locked.
func (s *lockingStore) lockFor(days int, except ...string) ([]string, error) {
	s.locked = map[string]int{}
	o := LockOptions{Until: inDays(days), Select: func(c Copy) bool { return !slices.Contains(except, c.Version) }}
	result, err := s.r.Lock(s.t.Context(), s, o)
	s.result = result
	return slices.Sorted(maps.Keys(s.locked)), err
}

var testsBegan = time.Now().Truncate(time.Second)

func inDays(days int) time.Time { return testsBegan.Add(time.Duration(days) * 24 * time.Hour) }

// names returns the current objects with one of the prefixes, in order.
func (s *lockingStore) names(prefixes ...string) (names []string) {
	for _, prefix := range prefixes {
		check(s.t, s.r.store.List(s.t.Context(), prefix, "", func(o objstore.Object) bool { names = append(names, o.Name); return true }))
	}
	slices.Sort(names)
	return names
}

func (s *lockingStore) data() []string { return s.names(indexPrefix, packsPrefix, refsPrefix) }

func (s *lockingStore) asOf(t time.Time) *Remote {
	return must(Open(s.t.Context(), must(AsOf(s.Bucket, t, testKey(s.t)))(s.t), Options{Key: testKey(s.t), Past: true}))(s.t).small()
}

func wantNames(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %d objects %q, want %d: %q", what, len(got), got, len(want), want)
	}
}

func TestObjectLock(t *testing.T) {
	tiertest.Standard(t)
	server := s3test.StartVersioning(t)
	for name, test := range map[string]func(*testing.T, *lockingStore){
		"copies outlast the key": lockedCopiesOutlastTheKey, "resume": lockingResumes, "tampering": lockingAfterTampering, "space": spaceAfterLocks,
		"backdated junk": backdatedJunk, "false notes": falseNotes, "damaged index": lockingPastDamage, "deleted copy": deletedCopyIsReported,
		"late label": lateLabelIsLocked, "later format": junkOfLaterFormat, "unconfirmed": unconfirmedLocks, "uploads": uploadsAreLocked,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newLockingStore(t, server, server.LockingConfig(t, 0)))
		})
	}
	t.Run("default retentions", func(t *testing.T) {
		for mode, config := range map[string]objstore.Config{"longer": server.LockingConfig(t, 9), "governance": server.VersionedConfig(t, true)} {
			s, v := newLockingStore(t, server, config), firstVersion(8)
			if governance := must(s.CheckObjectLock(t.Context()))(t); governance != (mode == "governance") {
				t.Errorf("%s: governance is %v", mode, governance)
			}
			id := copyOf(t, s.r, v).ID
			must(s.lockFor(2))(t)
			before := s3test.NextSecond()
			server.Destroy(t, config)
			check(t, restores(s.asOf(before), id, v))
		}
	})
	t.Run("longer governance", func(t *testing.T) { longerGovernance(t, newLockingStore(t, server, server.VersionedConfig(t, true))) })
	t.Run("longer default", func(t *testing.T) {
		uploadsKeepLongerDefault(t, newLockingStore(t, server, server.LockingConfig(t, 9)))
	})
	t.Run("requests", func(t *testing.T) { requestsForLocks(t, server) })
	t.Run("no Object Lock", func(t *testing.T) {
		_, err := newLockingStore(t, server, server.VersionedConfig(t, false)).CheckObjectLock(t.Context())
		wantError(t, err, objstore.ErrNoObjectLock)
	})
}

func lockedCopiesOutlastTheKey(t *testing.T, s *lockingStore) {
	ctx, r, v1 := t.Context(), s.r, firstVersion(60)
	first := copyOf(t, r, v1)
	wantNames(t, "the first copy", must(s.lockFor(1))(t), s.data())
	wantNames(t, "a repetition", must(s.lockFor(1))(t), nil)

	before := s.data()
	v2 := v1.next(func(v *version) { v.write(0, 10) })
	second := copyOf(t, r, v2)
	added := slices.DeleteFunc(s.data(), func(name string) bool { return slices.Contains(before, name) })
	wantNames(t, "the next copy", must(s.lockFor(1))(t), added)
	wantNames(t, "an extension", must(s.lockFor(2))(t), s.data())
	if ends := must(r.LockEnds(ctx))(t); len(ends) != 2 || !ends[first.ID].Equal(inDays(2)) || len(s.names(locksPrefix)) != 2 {
		t.Errorf("the locks end at %v, with the notes %q", ends, s.names(locksPrefix))
	}

	// The prune replaces a locked pack by a generation without a lock.
	check(t, r.Forget(ctx, first.ID))
	if pruned := must(r.Prune(ctx, PruneOptions{}))(t); pruned.Rewritten == 0 || len(s.names(locksPrefix)) != 1 {
		t.Fatalf("pruned %+v, and left the notes %q", pruned, s.names(locksPrefix))
	}
	v3 := v2.next(func(v *version) { v.write(50, 1) })
	third := copyOf(t, r, v3)
	clone := v1.next(func(v *version) { v.write(30, 2) })
	cloned := copyClone(t, r, "clone", clone)
	check(t, r.SetLabel(ctx, "clone", []byte("renamed")))
	unlocked := v3.next(func(v *version) { v.write(20, 6) })
	lost := copyOf(t, r, unlocked)
	must(s.lockFor(2, unlocked.name))(t)
	check(t, r.SetClusterDescription(ctx, "cluster", []byte("users")))
	check(t, errors.Join(r.LockMarker(ctx, s, inDays(2)), r.LockDescription(ctx, s, "cluster", inDays(2))))

	intrusion := s3test.NextSecond()
	s.server.Destroy(t, s.config)
	if restores(r, third.ID, v3) == nil {
		t.Error("nothing was destroyed")
	}
	past := s.asOf(intrusion)
	check(t, errors.Join(restores(past, second.ID, v2), restores(past, third.ID, v3), restores(past, cloned.ID, clone), restores(past, cloned.Origin, v1)))
	wantError(t, restores(past, lost.ID, unlocked), atoll.ErrNotExist)
	must(past.Verify(ctx, VerifyOptions{ReadData: true}))(t)
	label, users := must(past.Labels(ctx, []string{"clone"}))(t)[0], must(past.ClusterDescription(ctx, "cluster"))(t)
	if copies := must(past.List(ctx, "clone"))(t); len(copies) != 1 || string(label) != "renamed" || string(users) != "users" {
		t.Errorf("the clone has %d copies and the label %q, and the description is %q", len(copies), label, users)
	}
	wantError(t, past.Forget(ctx, third.ID), atoll.ErrReadOnly)
}

// An extension takes one request for each object. Other jobs take few, however large the copies are.
func requestsForLocks(t *testing.T, server *s3test.Server) {
	const packs, overhead = 200, 40
	var requests atomic.Int64
	proxy, config := s3test.NewProxy(t, server), server.LockingConfig(t, 0)
	proxy.SetFaults(func(*http.Request) s3test.Fault { requests.Add(1); return s3test.None })
	config.Proxy = proxy.Endpoint
	s, v := newLockingStore(t, server, config), firstVersion(packs)
	s.r.packPages, s.r.blockExtents, s.r.batchPacks = 1, blockExtents, batchPacks
	count := func(what string, days, objects int) {
		requests.Store(0)
		locked := len(must(s.lockFor(days))(t))
		t.Logf("%s: %d requests lock %d objects", what, requests.Load(), locked)
		if locked != objects || requests.Load() > int64(objects+overhead) {
			t.Errorf("%s: want %d objects, and at most %d more requests", what, objects, overhead)
		}
	}
	copyOf(t, s.r, v)
	first := len(s.data())
	if first < packs {
		t.Fatalf("the copy has only %d objects", first)
	}
	count("the first copy", 1, first)
	count("nothing new", 1, 0)
	copyOf(t, s.r, v.next(func(v *version) { v.write(0, 2) }))
	count("the next copy", 1, len(s.data())-first)
	count("an extension", 2, len(s.data()))
}

func lockingResumes(t *testing.T, s *lockingStore) {
	v := firstVersion(6 * 30)
	copyOf(t, s.r, v)
	s.limit = 2*s.r.batchPacks + 3
	_, err := s.lockFor(1)
	wantError(t, err, errInjected)
	if ends := must(s.r.LockEnds(t.Context()))(t); len(ends) != 0 {
		t.Errorf("a copy counts as locked: %v", ends)
	}

	// A copy that has arrived meanwhile does not make it begin again.
	done := s.names(packsPrefix)[:2*s.r.batchPacks]
	copyOf(t, s.r, v.next(func(v *version) { v.write(7, 1) }))
	s.limit = 0
	rest := slices.DeleteFunc(s.data(), func(name string) bool { return slices.Contains(done, name) })
	wantNames(t, "the rest", must(s.lockFor(1))(t), rest)
}

func lockingAfterTampering(t *testing.T, s *lockingStore) {
	ctx, store, v := t.Context(), s.r.store, firstVersion(18)
	c := copyOf(t, s.r, v)
	all, packs := s.data(), s.names(packsPrefix)
	forged := lockNote{id: must(parseCopyID(c.ID))(t), until: inDays(9).Unix()}
	check(t, errors.Join(store.Put(ctx, forged.name(), []byte("forged")), store.Put(ctx, packs[0], []byte("junk")), store.Delete(ctx, packs[1])))
	wantNames(t, "despite a forged note", must(s.lockFor(1))(t), all)
	if !must(s.r.Stat(ctx, c.ID))(t).Damaged {
		t.Error("the deleted pack is not noted")
	}

	check(t, store.Delete(ctx, s.names(indexPrefix)[0]))
	_, err := s.lockFor(2)
	wantError(t, err, atoll.ErrCorrupt)
	if end := must(s.r.LockEnds(ctx))(t)[c.ID]; !end.Equal(inDays(1)) {
		t.Errorf("a copy without an index counts as locked until %v", end)
	}

	intrusion := s3test.NextSecond()
	s.server.Destroy(t, s.config)
	check(t, restores(s.asOf(intrusion), c.ID, v))
}

func spaceAfterLocks(t *testing.T, s *lockingStore) {
	ctx, v := t.Context(), firstVersion(12)
	old := copyOf(t, s.r, v)
	s.brief = true
	must(s.lockFor(1))(t)
	v = v.next(func(v *version) { v.write(0, 10) })
	kept := copyOf(t, s.r, v)
	check(t, s.r.Forget(ctx, old.ID))
	must(s.r.Prune(ctx, PruneOptions{}))(t)
	s.brief = false
	wantNames(t, "what is still needed", must(s.lockFor(2))(t), s.data())
	for deadline := time.Now().Add(time.Minute); must(s.r.Purge(ctx, s.Bucket, 0))(t).Locked > 0; s3test.NextSecond() {
		if time.Now().After(deadline) {
			t.Fatal("the locks of deleted objects do not end")
		}
	}
	if left := must(NoncurrentBytes(ctx, s.Bucket))(t); left != 0 {
		t.Errorf("%d deleted bytes remain", left)
	}
	check(t, restores(s.r, kept.ID, v))
}

func FuzzLockNote(f *testing.F) {
	const name = "locks/14f60764ebec3b4c90921151/0000000002-c0e968a59ac289d0-006b49d200"
	for _, golden := range []string{name, name + "-c0e968a59ac289d0-00000100"} {
		if n, ok := parseLockNote(golden); !ok || n.until != 1_800_000_000 || n.covers(packID{n.id.session, 257}) == n.partial {
			f.Errorf("%s is read as %+v", golden, n)
		}
		f.Add(golden)
	}
	if n, ok := parseLockNote(name + "-0"); !ok || !n.salvaged || n.whole() {
		f.Errorf("the note of a damaged copy is read as %+v", n)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if n, ok := parseLockNote(name); ok && (!strings.HasPrefix(name, n.id.medium.under(locksPrefix)) || time.Unix(n.until, 0).Year() > 9999) {
			t.Errorf("%q is read as %+v", name, n)
		}
	})
}
