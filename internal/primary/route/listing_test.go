package route_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// listings checks that every server lists the figures of a medium that is open, idle, or was left without any.
func (r routing) listings(t *testing.T) {
	const name, size = "listed/disk", 16 << 16
	ctx, ok, c := t.Context(), succeeds(t), client(t, r.first)
	// figures returns what the listings of both servers say: data, versions and whether it has a primary.
	figures := func() (all []string) {
		show := func(mapped *int64, versions *int32, server string) {
			if mapped == nil || versions == nil {
				all = append(all, "unknown")
			} else {
				all = append(all, fmt.Sprint(*mapped, *versions, server != ""))
			}
		}
		for _, s := range []*server.Server{r.first, r.second} {
			media, err := s.Control().Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Kind: "all", After: "listed/", Limit: 1})
			ok(media, err)
			show(media.Volumes[0].MappedBytes, media.Volumes[0].Versions, media.Volumes[0].Server)
			dir, err := s.Control().Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{Path: "listed", Usage: true})
			ok(dir, err)
			show(dir.Entries[0].MappedBytes, dir.Entries[0].Versions, dir.Entries[0].Server)
		}
		return slices.Compact(all)
	}
	listed := func(want string) {
		t.Helper()
		eventually(t, "listed as "+want, func() bool { return slices.Equal(figures(), []string{want}) })
	}
	create(t, r.first, name, "writeback")
	listed("0 0 false")
	dev := open(t, r.first, name)
	clienttest.Fill(t, dev, 8, true)
	backup(t, c, "v1", name)
	listed(fmt.Sprint(size/2, 1, true))
	clienttest.Fill(t, dev, 16, false) // Only closing the volume flushes these writes.
	clienttest.Release(r.first, dev)
	id := clienttest.MediumID(t, r.first, name)
	eventually(t, "closed", func() bool { return clienttest.CloseUnused(t, r.first, id) })
	listed(fmt.Sprint(size, 1, false))

	crashed, err := r.first.Env().Catalog.OpenSession(ctx, catalog.Process{Host: "crashed"})
	ok(crashed, err)
	ok(r.first.Env().Catalog.Acquire(ctx, id, crashed))
	ok(nil, crashed.Close(ctx))
	listed("unknown")
	count := &atollv1.CountMediaRequest{Names: []string{name, "listed/none"}}
	if got, err := r.second.Control().Volumes.CountMedia(api.WithCaller(ctx, api.Caller{Name: "alice"}), count); err != nil || len(got.Volumes) > 0 {
		t.Errorf("another user has counted %v, %v", got, err)
	}
	listed("unknown")
	eventually(t, "counted", func() bool {
		got, err := client(t, r.second).Volumes.CountMedia(ctx, count)
		return err == nil && len(got.Volumes) == 1 && got.Volumes[0].GetMappedBytes() == size
	})
	eventually(t, "closed", func() bool { return clienttest.CloseUnused(t, r.second, id) })
	listed(fmt.Sprint(size, 1, false))
	want(t, errorOf(r.first.Control().Volumes.CountMedia(ctx, &atollv1.CountMediaRequest{Names: make([]string, 1001)})), atoll.ErrTooLarge)
}
