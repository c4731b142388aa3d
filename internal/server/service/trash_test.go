package service

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

func TestPurgeSparesProtectedMedia(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("plain")
		r.volume("kept")
		r.Must(r.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"kept"}, Protected: true}))
		plain := r.Must(r.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "plain"}))
		kept := r.Must(r.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "kept"}))
		if stays := plain.Expires.AsTime().Sub(plain.Removed.AsTime()); stays != r.Options.TrashKeep || !kept.Protected || kept.Expires != nil {
			r.Errorf("the trash has %v and %v", plain, kept)
		}
		r.Fails(atoll.ErrInvalid, "want an ID, a time or all")(r.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{}))
		r.Fails(mediaset.ErrProtected, "")(r.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: kept.Id}))
		if out := r.Must(r.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true})); out.Removed != 1 || out.Protected != 1 {
			r.Errorf("purged %v", out)
		}
		if left := r.Must(r.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{})).Entries; len(left) != 1 || left[0].Id != kept.Id {
			r.Errorf("left %v", left)
		}
	})
}

func TestPathRestoresTheLastRemoved(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		var ids []string
		for range 2 {
			ids = append(ids, r.volume("disk").Id)
			r.Must(r.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "disk"}))
			time.Sleep(time.Second)
		}
		last := r.Must(r.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "disk"}))
		first := r.Must(r.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "disk", NewPath: "older"}))
		if last.Id != ids[1] || last.Path != "disk" || first.Id != ids[0] || first.Path != "older" {
			r.Errorf("of %v, restored %v and then %v", ids, last, first)
		}
	})
}
