package service

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestRestoreFromTrashAsksForAccess(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		grant := func(path, access string) {
			r.Must(r.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: path, User: "bob", Access: access}))
		}
		restore := func(path, as string) *atollv1.RestoreTrashRequest {
			return &atollv1.RestoreTrashRequest{Path: path, NewPath: as}
		}
		r.addUsers("alice", "bob")
		r.create("disk", catalog.KindVolume, "alice")
		r.Must(r.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "shared", Owner: "alice"}))
		r.Must(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{
			Name: "photos", Kind: "fs", Owner: "alice", Properties: map[string]string{api.BucketProperty: api.BucketOn},
		}))
		grant("shared", accessRead)
		grant("photos", accessWrite)
		bound := r.Must(r.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: "photos", ReadOnly: true})).Key
		r.Must(r.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: "alice"}))
		for _, name := range []string{"disk", "photos"} {
			r.Must(r.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name}))
		}

		const granted = `user "bob" may write, by its grant`
		byKey := "access key " + bound.Id + ` of user "alice" may read`
		r.wantLoss(restore("disk", ""))
		r.wantLoss(restore("disk", "shared/disk"), `user "bob" may read, by the grant for the directory "shared"`)
		r.wantLoss(restore("photos", ""), granted, byKey)
		r.wantLoss(restore("photos", "unserved/photos"), granted)
		grant("photos", accessNone)
		r.wantLoss(restore("photos", "renamed"), byKey)
	})
}
