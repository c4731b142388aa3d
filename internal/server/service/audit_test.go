package service

import (
	"context"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestEventsOfCalls(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.create("files", catalog.KindFS, catalog.Root)
		remove, refusal := &atollv1.DeleteVolumeRequest{Name: "files"}, fmt.Errorf("not yours: %w", atoll.ErrDenied)
		for want, c := range map[string]api.Call{
			"call files: move file system to the trash":             {Request: remove, Response: &atollv1.DeleteVolumeResponse{TrashId: "1"}},
			"call files: delete file system permanently":            {Request: remove, Response: &atollv1.DeleteVolumeResponse{}},
			"security files: delete file system refused: not yours": {What: "delete volume", Request: remove, Err: refusal},
			// What stands in the place of a key's ID may be its secret.
			"call : revoke failed, and may have taken effect": {What: "revoke", Object: "secret", Request: &atollv1.RevokeAccessKeyRequest{Id: "secret"}, Failed: true},
			"": {Request: &atollv1.DeleteVolumeRequest{Name: "files", DryRun: true}},
		} {
			r.Auditor.Noted(ctx, c)
			got := ""
			for _, e := range r.TakeEvents() {
				got += fmt.Sprintf("%s %s: %s", e.Kind, e.Object, e.Text)
			}
			if got != want {
				r.Errorf("got %q, want %q", got, want)
			}
		}
	})
}
