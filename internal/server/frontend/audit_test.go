package frontend

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// noting keeps who has made the last call that was noted.
type noting struct {
	refusing
	by *api.Origin
}

func (n noting) Noted(ctx context.Context, _ api.Call) { *n.by = api.OriginOf(ctx) }

func (noting) DeleteVolume(context.Context, *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	return &atollv1.DeleteVolumeResponse{}, nil
}

func TestGatewayThatNamesNoClientLeavesEventsToo(t *testing.T) {
	var by api.Origin
	control := controlOver(noting{by: &by}).As(auth.Principal{Name: "alice"})
	if _, err := control.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "disk"}); err != nil || by.User != "alice" {
		t.Errorf("the deletion is noted as by %+v: %v", by, err)
	}
}
