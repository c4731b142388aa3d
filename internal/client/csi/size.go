package csi

import (
	"cmp"
	"context"
	"strconv"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

const (
	defaultSize = 1 << 30
	minExt4Size = 16 << 20  // This leaves space beside the journal.
	minXFSSize  = 300 << 20 // mkfs.xfs refuses less
)

// chooseSize returns the smallest whole number of blocks that is in the range and not below least.
// If the range requires nothing, it aims at fallback.
func chooseSize(r *spec.CapacityRange, minSize, fallback int64) (int64, error) {
	required, limit := r.GetRequiredBytes(), r.GetLimitBytes()
	inverted := limit > 0 && required > limit
	if required < 0 || limit < 0 || inverted {
		return 0, driver.Invalid("capacity range from %d to %d bytes: want a limit that is not less, and nothing negative", required, limit)
	}
	maxSize := min(cmp.Or(limit, atoll.MaxVolumeSize), atoll.MaxVolumeSize) / atoll.BlockSize * atoll.BlockSize
	size := max(cmp.Or(required, min(fallback, maxSize)), minSize, atoll.MinVolumeSize)
	if size > maxSize {
		return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes, but can have at most %d, in blocks of %d", size, maxSize, atoll.BlockSize)
	}
	return atoll.RoundUpToBlock(size), nil
}

// minFormatSize returns the least size of a volume that can be formatted as the capabilities ask.
func minFormatSize(capabilities []*spec.VolumeCapability) (minSize int64) {
	for _, c := range capabilities {
		if c.GetMount().GetFsType() == driver.XFS {
			return minXFSSize
		}
		if c.GetMount() != nil {
			minSize = minExt4Size
		}
	}
	return minSize
}

func inRange(size int64, r *spec.CapacityRange) bool {
	return size >= r.GetRequiredBytes() && (r.GetLimitBytes() == 0 || size <= r.GetLimitBytes())
}

// capacity returns the size of a claim. It returns 0, meaning unknown, for a file system that the driver has not
// created.
func capacity(medium *atollv1.Entry) int64 {
	if medium.Kind == driver.KindVolume && medium.Properties[pendingProperty] == "" {
		return medium.SizeBytes
	}
	return parseSize(medium.Properties[sizeProperty])
}

func parseSize(text string) int64 {
	size, _ := strconv.ParseInt(text, 10, 64) // A missing size gives 0.
	return max(size, 0)
}

// grow gives a medium at least that size. The size of a file system is the quota of its root
// directory, which statfs shows and which, unlike the medium's quota, does not count snapshots.
func (c *controller) grow(ctx context.Context, medium *atollv1.Entry, size int64) error {
	if medium.Kind == driver.KindVolume {
		if medium.SizeBytes >= size {
			return nil
		}
		_, err := c.api.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: medium.Path, SizeBytes: size})
		return err
	}
	tree := files.At(c.api.Do, medium.Path)
	quota, err := tree.Quota(ctx, "", "")
	if err != nil || quota.Bytes >= size {
		return err
	}
	quota.Bytes = size
	return tree.SetQuota(ctx, "", "", quota)
}

func (c *controller) ControllerExpandVolume(ctx context.Context, r *spec.ControllerExpandVolumeRequest) (*spec.ControllerExpandVolumeResponse, error) {
	if r.CapacityRange == nil {
		return nil, driver.Invalid("the capacity range is missing")
	}
	medium, unlock, err := c.lockVolume(ctx, r.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if r.VolumeCapability != nil {
		if err := driver.CheckCapability(medium.Kind, r.VolumeCapability); err != nil {
			return nil, err
		}
	}
	size, err := chooseSize(r.CapacityRange, capacity(medium), capacity(medium))
	if err != nil {
		return nil, err
	}
	if err := c.grow(ctx, medium, size); err != nil {
		return nil, err
	}
	if medium.Kind == driver.KindFileSystem {
		if err := c.setProperties(ctx, medium, map[string]string{sizeProperty: strconv.FormatInt(size, 10)}); err != nil {
			return nil, err
		}
	}
	return &spec.ControllerExpandVolumeResponse{CapacityBytes: size, NodeExpansionRequired: medium.Kind == driver.KindVolume}, nil
}
