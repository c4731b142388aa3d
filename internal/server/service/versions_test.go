package service

import (
	"context"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestRestoreCanBeUndone(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("disk")
		r.write("disk", 'a')
		r.snapshot("disk", "monday")
		r.write("disk", 'b')
		r.Fails(atoll.ErrInvalid, "names no version")(r.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "disk"}))
		out := r.Must(r.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "disk@monday", Backup: true}))
		r.wantLetter("disk", 'a')
		r.Must(r.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: fmt.Sprint("disk@", out.Saved.GetNumber())}))
		r.wantLetter("disk", 'b')
	})
}

func TestCloneIsAChildOfItsVersion(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("disk")
		r.write("disk", 'a')
		r.snapshot("disk", "monday")
		r.write("disk", 'b')
		r.snapshot("disk", "tuesday")
		r.Must(r.Versions.ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: "disk@monday"}))
		r.Must(r.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk@release", Name: "clone"}))
		r.wantLetter("clone", 'a')
		for name, want := range map[string]int{"disk": 1, "disk@monday": 1, "disk@last": 0, "clone": 0} {
			if list := r.Must(r.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: name})); len(list.Children) != want {
				r.Errorf("%s has the children %v, want %d", name, list.Children, want)
			}
		}
		r.Fails(atoll.ErrInvalid, "which is not a clone")(r.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "disk"}))
	})
}
