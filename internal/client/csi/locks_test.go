package csi

import (
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

func TestLockedSnapshotStays(t *testing.T) {
	f := newFixture(t)
	snapshot := f.snapshot(f.create(blockClaim("pvc", mib)), "gold")
	call(t, root.Versions.UpdateVersion, &atollv1.UpdateVersionRequest{Name: f.user + "/pvc@last", LockUntil: timestamppb.New(time.Now().Add(time.Hour))})
	refused(f.DeleteSnapshot(f.ctx, &spec.DeleteSnapshotRequest{SnapshotId: snapshot}))(t, codes.FailedPrecondition, "locked")
}
