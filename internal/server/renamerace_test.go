package server

import (
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A client whose opening waits for a rename gets the medium that has the name afterwards.
func TestOpenDuringRename(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testOpenDuringRename)
}

func testOpenDuringRename(t *testing.T) {
	s, ctx, ok := start(t, testConfig(t, testDir(t)), Options{}), t.Context(), succeeds(t)
	const newSize = 1 << 20
	for _, name := range []string{"renamed", "replaced"} {
		create(t, s, name, "")
		ok(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "new", SizeBytes: newSize}))
		old, err := naming.Find(ctx, s.cat, name)
		ok(old, err)
		resume := s.volumes.DelayOpening(old.ID)
		var client sync.WaitGroup
		client.Go(func() {
			c, err := virtualtest.DialNBD(ctx, nbd.Address{Network: "unix", Addr: s.nbdSocket(), Export: name}.String(), nbd.DialOptions{})
			if err != nil {
				t.Errorf("%s: %v", name, err)
				return
			}
			defer c.Close()
			if c.Size() != newSize {
				t.Errorf("%s: the client got the former volume", name)
			}
		})
		eventually(t, "the client waits", func() bool { return s.nbd.FollowerOf(old.ID) != nil })
		if name == "renamed" {
			ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: name, To: "former"}))
		}
		ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "new", To: name, Replace: true}))
		resume()
		client.Wait()
	}

	ok(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "cache", Kind: "db"}))
	next, err := s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "next", Kind: "db"})
	ok(next, err)
	router := route.New(route.Options{
		Catalog: s.cat, Media: s.volumes, Auth: s.logins, Session: s.session, Log: s.log,
		AfterLookup: sync.OnceFunc(func() {
			ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "next", To: "cache", Replace: true}))
		}),
	})
	defer router.Close()
	local, _, err := router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Write, Kind: catalog.KindDB, Name: "cache"})
	ok(local, err)
	defer local.Leave()
	if local.Rec.ID.String() != next.Id {
		t.Error("the client got the former database")
	}
}
