package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestCheckByIDIsForRemovedMedia(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		byID := &atollv1.CheckVolumeRequest{Id: r.volume("disk").Id}
		r.write("disk", 'a')
		r.Fails(atoll.ErrNotExist, "is live")(r.Volumes.CheckVolume(ctx, byID))
		r.Must(r.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "disk"}))
		if out := r.Must(r.Volumes.CheckVolume(ctx, byID)); len(out.Problems) > 0 || out.Blocks != 1 {
			r.Errorf("the check finds %v", out)
		}
	})
}

// Damage is a problem, a missing node leaves something unchecked, and only the loss of the medium fails the check.
func TestFindingsOfACheckAreSorted(t *testing.T) {
	damaged, away := fmt.Errorf("page 1: %w", atoll.ErrCorrupt), fmt.Errorf("node 2: %w", atoll.ErrUnreachable)
	out := &atollv1.CheckVolumeResponse{}
	for _, err := range split(fmt.Errorf("check: %w", errors.Join(damaged, errors.Join(away, damaged)))) {
		if err := finding(out, err); err != nil {
			t.Error(err)
		}
	}
	if !slices.Equal(out.Problems, []string{damaged.Error()}) || !slices.Equal(out.Unchecked, []string{away.Error()}) {
		t.Errorf("the findings are %v", out)
	}
	if err := finding(out, atoll.ErrFenced); !errors.Is(err, atoll.ErrFenced) {
		t.Errorf("a lost medium gives %v", err)
	}
}
