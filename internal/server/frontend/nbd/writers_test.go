package nbd_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A restore or a shrink under a client that has written needs a confirmation, and then fails that client.
func TestChangeUnderAWriter(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		gateway, primary := servertest.Pair(t)
		control, ctx, ok := client(t, gateway), t.Context(), clienttest.Succeeds(t)
		for name, at := range map[string]*server.Server{"local": primary, "remote": gateway} {
			ok(control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 4 << 20}))
			openAt(t, primary, name)
			clienttest.CreateVersion(t, control, "empty", name)
			restore := &atollv1.RestoreVersionRequest{Name: name + "@empty"}
			shrink := &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: 2 << 20, Shrink: true}

			guest, other, version := dialNBD(t, at, name), dialNBD(t, at, name), dialNBD(t, at, name+"@empty")
			ok(control.Versions.RestoreVersion(ctx, restore)) // Nobody has written.
			writeAt(t, guest, "mine", 0, false)
			openAt(t, gateway, name) // A new primary has not seen the write.
			openAt(t, primary, name)
			for _, err := range []error{clienttest.ErrorOf(control.Versions.RestoreVersion(ctx, restore)), clienttest.ErrorOf(control.Volumes.ResizeVolume(ctx, shrink))} {
				if loss, is := errors.AsType[*api.Loss](err); !is || len(loss.Items) != 1 || !strings.Contains(loss.Summary, name) {
					t.Fatalf("%s: got %v, want a loss with one client", name, err)
				}
			}
			ok(control.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: 8 << 20, Shrink: true}))
			wantText(t, guest, "mine")

			ok(control.Versions.RestoreVersion(api.Confirmed(ctx), restore))
			want(t, guest.WriteAt(ctx, []byte("late"), 0, false), atoll.ErrIO)
			want(t, guest.ReadAt(ctx, make([]byte, 4), 0), atoll.ErrIO)
			want(t, other.WriteAt(ctx, []byte("late"), 0, false), atoll.ErrIO) // It may be the same client's.
			wantText(t, version, "\x00")

			next := dialNBD(t, at, name)
			wantText(t, next, "\x00")
			writeAt(t, next, "next", 0, false)
			ok(control.Volumes.ResizeVolume(api.Confirmed(ctx), shrink))
			want(t, next.Flush(ctx), atoll.ErrIO)

			last := dialNBD(t, at, name)
			writeAt(t, last, "last", 0, false)
			clienttest.NoError(t, last.Close())
			ok(control.Versions.RestoreVersion(ctx, restore)) // The writers have failed or left.
		}
	})
}
