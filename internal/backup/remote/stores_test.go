package remote

import (
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestDirectory(t *testing.T) {
	lifeCycle(t, objstore.Config{Address: t.TempDir() + "/copies"})
}

// The test uses real servers, behind a proxy that disturbs a third of the requests and lists three
// objects at a time.
func TestS3(t *testing.T) {
	tiertest.Standard(t)
	kinds := s3test.Installed()
	if len(kinds) == 0 {
		t.Skip("no S3 server is installed; run make packages")
	}
	if !tiertest.FullSize() {
		kinds = kinds[:1]
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			server := s3test.StartKind(t, kind)
			t.Run("objects", func(t *testing.T) {
				c := server.Config(t)
				c.Region = ""
				s3test.CheckStore(t, must(objstore.Open(c))(t))
			})
			t.Run("refusals", func(t *testing.T) { s3test.CheckRefusals(t, server) })
			t.Run("faults", func(t *testing.T) {
				proxy := s3test.NewProxy(t, server)
				proxy.SetPageSize(3)
				proxy.SetFaults(s3test.Flaky(1))
				if lifeCycle(t, proxy.Config(t)); proxy.Injected.Load() == 0 {
					t.Error("no fault was injected")
				}
			})
			t.Run("object lock", func(t *testing.T) {
				proxy := s3test.NewProxy(t, server)
				proxy.SetObjectLock(true)
				lifeCycle(t, proxy.Config(t))
			})
			t.Run("archived packs", func(t *testing.T) { archivedObjects(t, server, packsPrefix) })
			t.Run("archived index", func(t *testing.T) { archivedObjects(t, server, indexPrefix) })
			t.Run("flipped bits", func(t *testing.T) {
				proxy, v := s3test.NewProxy(t, server), firstVersion(100)
				r := create(t, must(objstore.Open(proxy.Config(t)))(t), testKey(t))
				defer r.store.Close()
				id := copyOf(t, r, v).ID
				var seen sync.Map
				proxy.SetFaults(func(req *http.Request) s3test.Fault {
					if _, again := seen.LoadOrStore(req.URL.Path, true); again {
						return s3test.None
					}
					return s3test.FlipResponse
				})
				check(t, restores(r, id, v))
			})
		})
	}
}

// lifeCycle copies versions while others prune, and restores them knowing only the address and the key.
func lifeCycle(t *testing.T, c objstore.Config) {
	ctx, random := t.Context(), rand.New(rand.NewPCG(5, 4))
	store := must(objstore.Open(c))(t)
	defer store.Close()
	r, v := create(t, store, testKey(t)), firstVersion(80)
	r.packPages = 16
	for range 4 {
		var prune sync.WaitGroup
		prune.Go(func() {
			if _, err := r.Prune(ctx, PruneOptions{}); err != nil {
				t.Error(err)
			}
		})
		_, err := r.Copy(ctx, v, v.options())
		prune.Wait()
		check(t, err)
		check(t, forgetOlder(ctx, r, 2))
		v = v.mutate(random).next(func(v *version) { v.write(random.Uint64N(40), 28) })
	}
	must(r.Prune(ctx, PruneOptions{}))(t)

	elsewhere := must(objstore.Open(c))(t)
	defer elsewhere.Close()
	r = must(Open(ctx, elsewhere, Options{Key: testKey(t)}))(t)
	check(t, allRestore(r, v.history))
	copies := must(r.Verify(ctx, VerifyOptions{ReadData: true}))(t).Copies
	if len(copies) != 2 {
		t.Fatalf("copies: %+v", copies)
	}
	for _, c := range copies {
		check(t, r.Forget(ctx, c.ID))
	}
	must(r.Prune(ctx, PruneOptions{}))(t)
	check(t, store.List(ctx, "", "", func(o objstore.Object) bool {
		if o.Name != storeMarker {
			t.Errorf("%s is left", o.Name)
		}
		return true
	}))
}

// archivedObjects checks that archived objects count neither as good nor as damaged.
func archivedObjects(t *testing.T, server *s3test.Server, prefix string) {
	ctx, proxy, v := t.Context(), s3test.NewProxy(t, server), firstVersion(20)
	config := proxy.Config(t)
	r := create(t, must(objstore.Open(config))(t), testKey(t))
	defer r.store.Close()
	id := copyOf(t, r, v).ID
	var name string
	check(t, r.store.List(ctx, prefix, "", func(o objstore.Object) bool { name = o.Name; return false }))
	proxy.Archive(config.Address, name, false)
	for _, read := range []bool{false, true} {
		result, err := r.Verify(ctx, VerifyOptions{ReadData: read})
		wantError(t, err, objstore.ErrArchived)
		if !result.Copies[0].Archived || !strings.Contains(result.Problems[0], name) {
			t.Errorf("%s is not named: %+v", name, result)
		}
	}
	wantError(t, restores(r, id, v), objstore.ErrArchived)
	next := v.next(func(v *version) { v.write(0, 1) })
	check(t, restores(r, copyOf(t, r, next).ID, next))
	proxy.Archive(config.Address, name, true)
	check(t, allRestore(r, v.history))
	must(r.Verify(ctx, VerifyOptions{}))(t)
}
