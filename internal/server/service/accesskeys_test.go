package service

import (
	"context"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestAccessKeyReachesNoMoreThanItsUser(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.addUsers("alice", "bob", "carol")
		r.create("photos", catalog.KindFS, "alice")
		r.create("disk", catalog.KindVolume, "alice")
		r.Must(r.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "photos", User: "bob", Access: accessRead}))
		for _, c := range []struct {
			kind error
			text string
			q    *atollv1.CreateAccessKeyRequest
		}{
			{atoll.ErrNotExist, "dave", &atollv1.CreateAccessKeyRequest{User: "dave"}},
			{atoll.ErrInvalid, "needs a bucket", &atollv1.CreateAccessKeyRequest{User: "alice", Prefix: "2026/"}},
			{atoll.ErrInvalid, "want a time above 0", &atollv1.CreateAccessKeyRequest{User: "alice", Life: durationpb.New(0)}},
			{atoll.ErrInvalid, "cannot be a bucket", &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: "disk"}},
			{atoll.ErrDenied, "cannot write to", &atollv1.CreateAccessKeyRequest{User: "bob", Bucket: "photos"}},
			{atoll.ErrDenied, "belongs to another user", &atollv1.CreateAccessKeyRequest{User: "carol", Bucket: "photos", ReadOnly: true}},
		} {
			r.Fails(c.kind, c.text)(r.S3.CreateAccessKey(ctx, c.q))
		}
		reader := r.Must(r.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: "bob", Bucket: "photos", ReadOnly: true}))
		early := r.Must(r.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: "future"}))
		if reader.Secret == "" || reader.BucketMissing || !early.BucketMissing {
			r.Errorf("made %v and %v", reader, early)
		}
		r.Must(r.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: early.Key.Id}))
		keys := r.Must(r.S3.ListAccessKeys(ctx, &atollv1.ListAccessKeysRequest{})).Keys
		if len(keys) != 1 || keys[0].Id != reader.Key.Id || keys[0].Bucket != "photos" || !keys[0].ReadOnly {
			r.Errorf("the keys are %v", keys)
		}
	})
}
