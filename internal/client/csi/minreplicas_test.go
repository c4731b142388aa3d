package csi

import (
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

func TestMinReplicasParameter(t *testing.T) {
	f := newFixture(t)
	id := f.create(with(blockClaim("strict", mib), "min-replicas=3"))
	equal(t, "created", f.medium(id).MinReplicas, 3)
	clone := f.create(from(id, with(blockClaim("clone", mib), "redundancy=replicas=2", "min-replicas=2")))
	equal(t, "cloned", f.medium(clone).MinReplicas, 2)
	must(f.ControllerModifyVolume(f.ctx, &spec.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: map[string]string{"min-replicas": "0"}}))(t)
	equal(t, "modified", f.medium(id).MinReplicas, 0)
	for _, value := range []string{"all", "-1", "4"} {
		refused(f.CreateVolume(f.ctx, with(sharedClaim("x", mib), "min-replicas="+value)))(t, codes.InvalidArgument, "min-replicas")
	}
	f.delete(id, clone)
	f.checkEmpty()
}
