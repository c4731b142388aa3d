package csi

import (
	"fmt"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

func TestClassParameters(t *testing.T) {
	f := newFixture(t)
	for i, class := range []string{"fast", "slow", "slow"} {
		call(t, root.Cluster.SetNode, &atollv1.SetNodeRequest{Id: uint32(i + 1), DiskClass: proto.String(class)})
	}
	describe := func(id string) string {
		v := f.medium(id)
		return fmt.Sprintf("%s/%s/%v", v.DiskClass, v.ColdClass, v.ColdAfter.AsDuration())
	}
	id := f.create(with(blockClaim("tiered", mib), "redundancy=replicas=2", "cold-class=slow", "cold-after=2d"))
	equal(t, "created", describe(id), "/slow/48h0m0s")
	clone := f.create(from(id, with(blockClaim("clone", mib), "class=slow", "cold-class=none")))
	equal(t, "cloned", describe(clone), "slow//0s")
	must(f.ControllerModifyVolume(f.ctx, &spec.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: map[string]string{"cold-after": "1h"}}))(t)
	equal(t, "modified", describe(id), "/slow/1h0m0s")
	for text, parameter := range map[string]string{
		"parameter class": "class=SSD", "parameter cold-after": "cold-after=soon", "has the class tape": "class=tape", "3 nodes of class fast": "class=fast",
	} {
		refused(f.CreateVolume(f.ctx, with(blockClaim("x", mib), parameter)))(t, codes.InvalidArgument, text)
	}
	available := func(class, redundancy string) int64 {
		return must(f.GetCapacity(f.ctx, &spec.GetCapacityRequest{Parameters: map[string]string{"class": class, "redundancy": redundancy}}))(t).AvailableCapacity
	}
	if one, two := available("fast", "replicas=1"), available("slow", "replicas=1"); one <= 0 || one > 4<<30 || two <= one*3/2 {
		t.Errorf("%d bytes on one node, %d on two", one, two)
	}
	equal(t, "with too few nodes", available("fast", "replicas=2"), 0)
	equal(t, "of a missing class", available("tape", "replicas=1"), 0)
	f.delete(id, clone)
	f.checkEmpty()
}

func TestCompressParameter(t *testing.T) {
	f := newFixture(t)
	id := f.create(with(blockClaim("logs", mib), "redundancy=replicas=2", "compress=true", "cold-after=2d"))
	inherited, plain := f.create(from(id, blockClaim("inherited", mib))), f.create(from(id, with(blockClaim("plain", mib), "compress=false")))
	equal(t, "created", f.medium(id).Compress, true)
	equal(t, "cloned", f.medium(inherited).Compress, true)
	equal(t, "cloned without it", f.medium(plain).Compress, false)
	must(f.ControllerModifyVolume(f.ctx, &spec.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: map[string]string{"compress": "false"}}))(t)
	equal(t, "modified", f.medium(id).Compress, false)
	refused(f.CreateVolume(f.ctx, with(blockClaim("x", mib), "compress=zstd")))(t, codes.InvalidArgument, "parameter compress")
	f.delete(id, inherited, plain)
	f.checkEmpty()
}
