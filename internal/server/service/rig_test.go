package service

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/manage/managetest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/health"
)

// newCatalog returns the catalog of a cluster without servers.
func newCatalog(t *testing.T) *catalog.Catalog {
	t.Helper()
	memory := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { memory.Close() })
	cat, err := catalog.Open(t.Context(), memory.Client("test"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cat.Close() })
	if _, err := cat.Init(t.Context(), catalog.Cluster{Level: catalog.Level}); err != nil {
		t.Fatal(err)
	}
	return cat
}

// rig has all services at a primary without a server, for the tests that need media. It authorizes nothing, and has no
// gateways, disks or membership. A test that needs one of those, or no media, fills in the service's type itself.
type rig struct {
	*managetest.Primary
	*API
}

// withRig runs a test in virtual time.
func withRig(t *testing.T, test func(context.Context, *rig)) {
	managetest.Run(t, func(ctx context.Context, p *managetest.Primary) {
		a := New(Options{
			Options: p.Options, Quotas: p.Quotas, Auth: auth.New(p.Catalog, nil),
			Health: health.New(health.Options{Catalog: p.Catalog, Media: p.Media, Note: p.Options.Note, Log: p.Options.Log}),
			URLs:   func(catalog.Medium, string, bool) []string { return nil },
		})
		defer func() { p.Want(a.Close(), nil) }()
		test(ctx, &rig{p, a})
	})
}

// succeeds returns a check that ends the test if a call has failed.
func succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// create makes a medium. A volume has 64 MiB.
func (r *rig) create(name string, kind catalog.MediumKind, owner string) *atollv1.Volume {
	r.Helper()
	q := &atollv1.CreateVolumeRequest{Name: name, Kind: string(kind), Owner: owner}
	if kind == catalog.KindVolume {
		q.SizeBytes = 64 << 20
	}
	return r.Must(r.Volumes.CreateVolume(r.Context(), q))
}

// volume makes a volume of root's.
func (r *rig) volume(name string) *atollv1.Volume {
	r.Helper()
	return r.create(name, catalog.KindVolume, catalog.Root)
}

func (r *rig) addUsers(names ...string) {
	r.Helper()
	for _, name := range names {
		r.Must(r.Users.CreateUser(r.Context(), &atollv1.CreateUserRequest{Name: name}))
	}
}

// wantLoss checks what the confirmation of a request would name. Without items, it must need none.
func (r *rig) wantLoss(request any, items ...string) {
	r.Helper()
	var got []string
	if loss := r.Must(r.Gate.LossOf(r.Context(), request)); loss != nil {
		got = loss.Items
	}
	if !slices.Equal(got, items) {
		r.Errorf("%v asks about %q, want %q", request, got, items)
	}
}

func (r *rig) snapshot(medium, name string) *atollv1.Version {
	r.Helper()
	return r.Must(r.Versions.CreateVersion(r.Context(), &atollv1.CreateVersionRequest{Media: []string{medium}, Name: name})).Versions[0]
}

func (r *rig) record(name string) catalog.Medium {
	r.Helper()
	return r.Must(naming.Find(r.Context(), r.Catalog, name))
}

// open uses a medium as a client does, until the caller releases it.
func (r *rig) open(name string) *mediaset.Handle {
	r.Helper()
	return r.Must(r.Media.Acquire(r.Context(), r.record(name)))
}

// write fills a volume's first page with a letter.
func (r *rig) write(name string, letter byte) {
	r.Helper()
	o := r.open(name)
	defer o.Release()
	r.Want(r.Fill(o, 0, atoll.BlockSize, letter), nil)
	synctest.Wait()
}

func (r *rig) wantLetter(name string, letter byte) {
	r.Helper()
	o, page := r.open(name), make([]byte, atoll.BlockSize)
	defer o.Release()
	if r.Want(o.Volume().Read(r.Context(), page, 0), nil); page[0] != letter {
		r.Errorf("%s begins with %q, want %q", name, page[0], letter)
	}
}
