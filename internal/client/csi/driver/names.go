package driver

import (
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Name is the driver's name in Kubernetes.
const Name = "csi.atollstore.io"

// These kinds of media can back a claim.
const (
	KindVolume     = "volume"
	KindFileSystem = "fs"
)

// These are the values of a capability's fs_type. SharedFS asks for an Atoll file system.
const (
	Ext4     = "ext4"
	XFS      = "xfs"
	SharedFS = "atoll"
)

// CheckCapability returns INVALID_ARGUMENT unless a medium of that kind can be used as c asks.
func CheckCapability(kind string, c *spec.VolumeCapability) error {
	mode, fsType := c.GetAccessMode().GetMode(), c.GetMount().GetFsType()
	switch {
	case c.GetBlock() == nil && c.GetMount() == nil:
		return Invalid("the volume capability has no access type")
	case mode == spec.VolumeCapability_AccessMode_UNKNOWN || spec.VolumeCapability_AccessMode_Mode_name[int32(mode)] == "":
		return Invalid("the volume capability has no known access mode")
	case kind == KindFileSystem && c.GetBlock() != nil:
		return Invalid("a file system cannot be used as a block device")
	case kind == KindFileSystem && fsType != "" && fsType != SharedFS:
		return Invalid("a shared file system cannot have the type %q; leave fsType empty, or use ReadWriteOnce", fsType)
	case kind == KindFileSystem:
		return nil
	case MultiNode(c):
		return Invalid("a volume can be used on one node only, not as %v; a file system can be shared", mode)
	case !slices.Contains([]string{"", Ext4, XFS}, fsType):
		return Invalid("file system type %q: want %s or %s", fsType, Ext4, XFS)
	}
	return nil
}

// MultiNode reports whether c asks for access from several nodes.
func MultiNode(c *spec.VolumeCapability) bool {
	switch c.GetAccessMode().GetMode() {
	case spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY,
		spec.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER,
		spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER:
		return true
	}
	return false
}

// Invalid returns an INVALID_ARGUMENT error.
func Invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}
