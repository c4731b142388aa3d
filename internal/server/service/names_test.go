package service

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestEntriesOfTheTree(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.Fails(atoll.ErrNotExist, "directory of")(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "x/y/v", SizeBytes: 1 << 20, NoParents: true}))
		v := r.create("x/y/v", catalog.KindVolume, "bob")
		r.Fails(atoll.ErrExist, "")(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "x/y", SizeBytes: 1 << 20}))
		r.Fails(atoll.ErrInvalid, "is a directory")(r.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "x/y"}))

		e := r.Must(r.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "x/y/v"}))
		if e.Kind != "volume" || e.Owner != "bob" || e.Number == 0 || e.InUse || e.Id != v.Id {
			r.Errorf("the volume's entry is %v", e)
		}
		d := r.Must(r.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "x/y"}))
		if d.Kind != "dir" || d.Owner != "bob" || d.Id != e.ParentId {
			r.Errorf("the directory's entry is %v", d)
		}
		for _, id := range []string{e.Id, d.Id, "dir:0"} {
			if got := r.Must(r.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Id: id})); got.Id != id {
				r.Errorf("the ID %s finds %v", id, got)
			}
		}
		for id, kind := range map[string]error{"dir:99999": atoll.ErrNotExist, "dir:x": atoll.ErrInvalid, "zz": atoll.ErrInvalid, "0123456789abcdef": atoll.ErrNotExist} {
			r.Fails(kind, "")(r.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Id: id}))
		}
		if l := r.Must(r.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{})); len(l.Entries) != 1 || l.Entries[0].Path != "x" || l.Entries[0].ParentId != "dir:0" {
			r.Errorf("the root has %v", l)
		}

		if _, err := r.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: "x/y"}); !errors.Is(err, atoll.ErrBusy) || api.Hint(err) == "" {
			r.Errorf("a directory that is not empty gives %v, with the hint %q", err, api.Hint(err))
		}
		r.Fails(atoll.ErrNotExist, "")(r.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "m/n"}))
		made := r.Must(r.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "m/n", Parents: true, Owner: "eve"}))
		given := r.Must(r.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "x/y/v", Owner: "eve"}))
		if made.Owner != "eve" || given.Owner != "eve" {
			r.Errorf("the owners are %q and %q", made.Owner, given.Owner)
		}
	})
}

func TestPropertiesLeaveSettingsAlone(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		v := r.Must(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "v", SizeBytes: 1 << 20, Description: "text", Properties: map[string]string{"k": "v"}}))
		if v.Properties["k"] != "v" || len(v.Properties) != 1 || v.Description != "text" {
			r.Errorf("made %v", v)
		}
		set := func(properties map[string]string) (*atollv1.Entry, error) {
			return r.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "v", Properties: properties})
		}
		if e := r.Must(set(map[string]string{"k": "", "curve.a": "b", "description": "other"})); len(e.Properties) != 1 || e.Properties["curve.a"] != "b" {
			r.Errorf("the properties are %v", e.Properties)
		}
		for _, key := range []string{"cache", "atoll.staging", ""} {
			r.Fails(atoll.ErrInvalid, "")(set(map[string]string{key: "x"}))
		}
		r.Fails(atoll.ErrTooLarge, "")(set(map[string]string{"big": strings.Repeat("x", 70<<10)}))
	})
}

func TestRenameReplacesOnlyIfAsked(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		v, rename := r.volume("x/v"), &atollv1.RenameRequest{From: "x/v", To: "m/w"}
		o := r.open("x/v")
		r.Fails(atoll.ErrBusy, "is in use")(r.Names.Rename(ctx, rename))
		o.Release()
		replaced := r.volume("m/w")
		r.Fails(atoll.ErrExist, "that name is taken")(r.Names.Rename(ctx, rename))
		rename.Replace = true
		if e := r.Must(r.Names.Rename(ctx, rename)); e.Path != "m/w" || e.Id != v.Id {
			r.Errorf("renamed to %v", e)
		}
		trash := r.Must(r.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{})).Entries
		if len(trash) != 1 || trash[0].Id != replaced.Id || trash[0].Path != "m/w" || trash[0].SizeBytes != 64<<20 {
			r.Errorf("the trash has %v", trash)
		}
	})
}
