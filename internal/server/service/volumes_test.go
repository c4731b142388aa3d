package service

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestNewMediumIsChecked(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		for text, q := range map[string]*atollv1.CreateVolumeRequest{
			"introduces a version":          {Name: "a@b", SizeBytes: 1 << 20},
			"want volume, fs or db":         {Name: "v", Kind: "disk"},
			"the smallest volume":           {Name: "v"},
			"want a multiple of 4096":       {Name: "v", SizeBytes: 1<<20 + 1},
			`user name "a/b"`:               {Name: "v", SizeBytes: 1 << 20, Owner: "a/b"},
			"4 replicas need as many nodes": {Name: "v", SizeBytes: 1 << 20, Replicas: 4},
		} {
			r.Fails(atoll.ErrInvalid, text)(r.Volumes.CreateVolume(ctx, q))
		}
		v := r.Must(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "v", SizeBytes: 1 << 20}))
		if v.Kind != "volume" || v.Owner != catalog.Root || v.Replicas != 3 || v.SizeBytes != 1<<20 {
			r.Errorf("the defaults give %v", v)
		}
	})
}

func TestMediaAreListedByKindInPages(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("a")
		r.create("b", catalog.KindFS, catalog.Root)
		r.volume("c")
		r.volume("d")
		for _, c := range []struct {
			kind, after string
			names, next string
		}{{"", "", "ac", "c"}, {"", "c", "d", ""}, {"fs", "", "b", ""}, {allKinds, "", "ab", "b"}} {
			page, names := r.Must(r.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Kind: c.kind, After: c.after, Limit: 2})), ""
			for _, v := range page.Volumes {
				names += v.Name
			}
			if names != c.names || page.Next != c.next {
				r.Errorf("%+v: got %q, and then %q", c, names, page.Next)
			}
		}
	})
}

func TestVolumeShrinksOnlyIfAsked(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("disk")
		r.create("files", catalog.KindFS, catalog.Root)
		resize := func(name string, size int64, shrink bool) (*atollv1.Volume, error) {
			return r.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: size, Shrink: shrink})
		}
		r.Fails(atoll.ErrInvalid, "would discard the data")(resize("disk", 32<<20, false))
		r.Fails(atoll.ErrReadOnly, "a version cannot be resized")(resize("disk@1", 128<<20, false))
		r.Fails(atoll.ErrInvalid, "is not a volume")(resize("files", 128<<20, false))
		grown := r.Must(resize("disk", 128<<20, false))
		shrunk := r.Must(resize("disk", 32<<20, true))
		if grown.SizeBytes != 128<<20 || shrunk.SizeBytes != 32<<20 {
			r.Errorf("the sizes are %d and %d", grown.SizeBytes, shrunk.SizeBytes)
		}
	})
}

func TestCompressionRefusals(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("v")
		set := func(q *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
			q.Name = "v"
			return r.Volumes.SetSettings(ctx, q)
		}
		invalid, hour := r.Fails(atoll.ErrInvalid, ""), durationpb.New(time.Hour)
		invalid(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "new", Compress: true, Kind: "db"}))
		invalid(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "new", Compress: true, Kind: "fs", Replicas: 1}))
		invalid(set(&atollv1.SetSettingsRequest{ColdAfter: hour}))
		fromLaterRelease := &atollv1.SetSettingsRequest{Compress: new(true)}
		fromLaterRelease.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 1}) // Field 127 has the value 1.
		r.Fails(atoll.ErrUnsupported, "does not know one of the settings")(set(fromLaterRelease))

		r.Must(set(&atollv1.SetSettingsRequest{Compress: new(true), ColdAfter: hour}))
		invalid(set(&atollv1.SetSettingsRequest{Redundancy: "replicas=1"}))
		r.Must(set(&atollv1.SetSettingsRequest{Redundancy: "replicas=2"}))
		if v := r.Must(r.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "v"})); !v.Compress || v.ColdAfter.AsDuration() != time.Hour {
			r.Errorf("another redundancy has changed the setting: %v", v)
		}
		r.Must(set(&atollv1.SetSettingsRequest{Compress: new(false)}))
		if v := r.Must(r.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "v"})); v.Compress || v.ColdAfter != nil || v.Compression != nil {
			r.Errorf("after turning it off: %v", v)
		}
	})
}

// Messages call volumes by their names, and say what users know.
func TestTexts(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		id := r.volume("disk1").Id
		r.snapshot("disk1", "g1")
		says := func(kind error, text string) func(any, error) {
			return func(_ any, err error) {
				r.Helper()
				r.Fails(kind, text)(nil, err)
				if message := fmt.Sprint(err); strings.Contains(message, id) || strings.Contains(message, "medium") {
					r.Errorf("the message %q has an internal name", message)
				}
			}
		}
		says(atoll.ErrExist, `create volume "disk1": that name is taken`)(r.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk1", SizeBytes: 1 << 20}))
		says(atoll.ErrNotExist, `volume "nosuch": does not exist`)(r.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "nosuch"}))
		says(atoll.ErrExist, `volume "disk1"`)(r.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk1"}, Name: "g1"}))
		says(atoll.ErrInvalid, `"disk1" is named twice`)(r.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk1", "disk1"}}))
		says(atoll.ErrInvalid, `not its version "nope"`)(r.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk1@nope"}))
		says(atoll.ErrInvalid, "current state")(r.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "disk1@cur"}))
		says(atoll.ErrExist, `"disk1": that name is taken`)(r.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk1@g1", Name: "disk1"}))
		r.Must(r.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk1"}))
		r.volume("disk1")
		says(atoll.ErrExist, `restore "disk1" to "disk1": that name is taken`)(r.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "disk1"}))
	})
}
