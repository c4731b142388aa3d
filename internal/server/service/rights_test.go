package service

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestGateFillsInOwnersAndConcealsOthers(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.addUsers("alice", "bob")
		alice, root := api.Caller{Name: "alice"}, api.Caller{Name: catalog.Root, Root: true}
		q := &atollv1.CreateVolumeRequest{Name: "new"}
		if r.Want(r.Gate.Authorize(ctx, alice, q), nil); q.Owner != "alice" {
			r.Errorf("alice's volume would belong to %q", q.Owner)
		}
		r.Fails(atoll.ErrDenied, "is reserved")(nil, r.Gate.Authorize(ctx, root, &atollv1.CreateVolumeRequest{Name: "alice/db0", Kind: "db", Owner: "bob"}))

		for _, owner := range []string{"alice", "bob"} {
			r.create("disk", catalog.KindVolume, owner)
			r.Must(r.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "disk"}))
		}
		trash := r.Must(r.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{}))
		if r.Want(r.Gate.Conceal(ctx, root, trash), nil); len(trash.Entries) != 2 {
			r.Errorf("root sees %v", trash)
		}
		if r.Want(r.Gate.Conceal(ctx, alice, trash), nil); len(trash.Entries) != 1 || trash.Entries[0].Owner != "alice" {
			r.Fatalf("alice sees %v", trash)
		}
		restore := &atollv1.RestoreTrashRequest{Path: "disk"}
		if r.Want(r.Gate.Authorize(ctx, alice, restore), nil); restore.Id != trash.Entries[0].Id {
			r.Errorf("alice would restore %q, and has %v", restore.Id, trash)
		}
	})
}
