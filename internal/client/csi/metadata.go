package csi

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// maxRanges is the maximum number of ranges in a message if the request names no limit.
const maxRanges = 4096

func (c *controller) GetMetadataAllocated(r *spec.GetMetadataAllocatedRequest, stream spec.SnapshotMetadata_GetMetadataAllocatedServer) error {
	target, err := c.findSnapshot(stream.Context(), r.SnapshotId)
	if err != nil {
		return err
	}
	return c.sendRanges(stream.Context(), "", target, r, func(ranges []*spec.BlockMetadata) error {
		return stream.Send(&spec.GetMetadataAllocatedResponse{
			BlockMetadataType: spec.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: target.size(), BlockMetadata: ranges,
		})
	})
}

func (c *controller) GetMetadataDelta(r *spec.GetMetadataDeltaRequest, stream spec.SnapshotMetadata_GetMetadataDeltaServer) error {
	base, err := c.findSnapshot(stream.Context(), r.BaseSnapshotId)
	if err != nil {
		return err
	}
	target, err := c.findSnapshot(stream.Context(), r.TargetSnapshotId)
	switch {
	case err != nil:
		return err
	case base.medium.Id != target.medium.Id:
		return driver.Invalid("snapshots %s and %s are of different volumes", base.id(), target.id())
	case base.version.Number > target.version.Number:
		return driver.Invalid("the base snapshot %s is newer than the target %s", base.id(), target.id())
	}
	return c.sendRanges(stream.Context(), strconv.FormatUint(base.version.Number, 10), target, r, func(ranges []*spec.BlockMetadata) error {
		return stream.Send(&spec.GetMetadataDeltaResponse{
			BlockMetadataType: spec.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: target.size(), BlockMetadata: ranges,
		})
	})
}

// rangesRequest is what the two requests have in common.
type rangesRequest interface {
	GetStartingOffset() int64
	GetMaxResults() int32
}

// sendRanges sends the ranges of target that were written or discarded since version base or,
// without one, those that hold data. It calls send at least once, so that the caller learns the size.
func (c *controller) sendRanges(ctx context.Context, base string, target snapshot, r rangesRequest, send func([]*spec.BlockMetadata) error) error {
	offset := r.GetStartingOffset()
	switch {
	case target.medium.Kind != driver.KindVolume:
		return driver.Invalid("snapshot %s is of a shared file system, which has no blocks", target.id())
	case r.GetMaxResults() < 0:
		return driver.Invalid("max_results is negative")
	case offset < 0 || offset > target.size():
		return status.Errorf(codes.OutOfRange, "the starting offset %d is outside the snapshot's %d bytes", offset, target.size())
	}
	request := &atollv1.DiffRequest{Name: target.spec(), From: base, Offset: offset / atoll.BlockSize * atoll.BlockSize}
	sent := false
	for diff, err := range api.Messages(c.api.Versions.Diff(ctx, request)) {
		if err != nil {
			return err
		}
		var ranges []*spec.BlockMetadata
		for _, extent := range diff.Extents {
			if base != "" || !extent.Zero {
				ranges = append(ranges, &spec.BlockMetadata{ByteOffset: extent.Offset, SizeBytes: extent.Length})
			}
		}
		for chunk := range slices.Chunk(ranges, cmp.Or(int(r.GetMaxResults()), maxRanges)) {
			if err := send(chunk); err != nil {
				return err
			}
			sent = true
		}
	}
	if sent {
		return nil
	}
	return send(nil)
}
