package csi

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

func TestChooseSize(t *testing.T) {
	for _, c := range []struct {
		required, limit, minSize, want int64
		code                           codes.Code
	}{
		{want: defaultSize},
		{required: 1, want: 4096},
		{required: 1e9, want: 1000001536},
		{limit: 10000, want: 8192},
		{required: mib, minSize: minXFSSize, want: minXFSSize},
		{required: atoll.MaxVolumeSize, want: atoll.MaxVolumeSize},
		{required: atoll.MaxVolumeSize + 1, code: codes.OutOfRange},
		{required: 1<<63 - 1, limit: 1<<63 - 1, code: codes.OutOfRange},
		{required: 4097, limit: 8191, code: codes.OutOfRange},
		{limit: 100, code: codes.OutOfRange},
		{required: mib, limit: mib, minSize: 2 * mib, code: codes.OutOfRange},
		{required: 2 * mib, limit: mib, code: codes.InvalidArgument},
		{required: -1, code: codes.InvalidArgument},
	} {
		got, err := chooseSize(&spec.CapacityRange{RequiredBytes: c.required, LimitBytes: c.limit}, c.minSize, defaultSize)
		if got != c.want || status.Code(err) != c.code {
			t.Errorf("%+v: %d, %v", c, got, err)
		}
	}
}

func TestStoredNames(t *testing.T) {
	names := []string{"pvc-1", "a/b", "a@b", "..", ".snapshots", "last", "17", "tab\there", "名前", strings.Repeat("x", 100), strings.Repeat("x", 128)}
	names = append(names, must(storedName("a/b"))(t))
	seen := map[string]bool{}
	for _, name := range names {
		stored := must(storedName(name))(t)
		if id := (snapshotID{"0123456789abcdef", stored}); seen[stored] || !isStoredName(stored) || len(id.String()) > 128 {
			t.Errorf("%q is stored as %q", name, stored)
		}
		seen[stored] = true
	}
	equal(t, "a plain name is kept", seen["pvc-1"], true)
	refused(storedName(strings.Repeat("x", 129)))(t, codes.InvalidArgument, "129 bytes")
}

func TestParameters(t *testing.T) {
	f := newFixture(t)
	request := with(blockClaim("tuned", mib), "redundancy=replicas=2", "cache=writethrough", "iops=100:500:10", "write-bytes=5M", "csi.storage.k8s.io/pvc/name=x")
	request.MutableParameters = map[string]string{"write-bytes": "7M"}
	id := f.create(request)
	describe := func(id string) string {
		v := f.medium(id)
		return fmt.Sprint(v.Redundancy, " ", v.Cache, " ", v.Limits.GetIops().GetBurst(), " ", v.Limits.GetWriteBytes().GetRate()/mib)
	}
	equal(t, "created", describe(id), "replicas=2 writethrough 500 7")
	clone := f.create(from(id, with(blockClaim("clone", mib), "redundancy=replicas=1", "cache=writeback", "write-bytes=3M")))
	equal(t, "cloned", describe(clone), "replicas=1 writeback 0 3")
	modify := func(parameters map[string]string) (*spec.ControllerModifyVolumeResponse, error) {
		return f.ControllerModifyVolume(f.ctx, &spec.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: parameters})
	}
	must(modify(map[string]string{"redundancy": "replicas=3", "iops": "none"}))(t)
	equal(t, "modified", describe(id), "replicas=3 writethrough 0 7")
	refused(modify(map[string]string{"cache": "writeback"}))(t, codes.InvalidArgument, `unknown parameter "cache"`)

	multiNodeBlock, sharedExt4, btrfs := blockClaim("x", mib), blockClaim("x", mib), blockClaim("x", mib)
	multiNodeBlock.VolumeCapabilities[0].AccessMode.Mode = spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	sharedExt4.VolumeCapabilities = mountCapability(spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, "ext4")
	btrfs.VolumeCapabilities = mountCapability(spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, "btrfs")
	sharedOnce, sharedOncePod := with(blockClaim("x", mib), "kind=fs"), with(blockClaim("x", mib), "kind=fs")
	sharedOnce.VolumeCapabilities = mountCapability(spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER, "")
	sharedOncePod.VolumeCapabilities = mountCapability(spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER, "")
	for text, r := range map[string]*spec.CreateVolumeRequest{
		"kept to one node":             sharedOnce,
		"use ReadWriteMany":            sharedOncePod,
		`unknown parameter "replicas"`: with(blockClaim("x", mib), "replicas=2"),
		"parameter cache":              with(blockClaim("x", mib), "cache=none"),
		"parameter iops":               with(blockClaim("x", mib), "iops=many"),
		"parameter redundancy":         with(blockClaim("x", mib), "redundancy=3"),
		"5 replicas need":              with(blockClaim("x", mib), "redundancy=replicas=5"),
		"needs 6 nodes":                from(id, with(blockClaim("x", mib), "redundancy=ec=4+2")), // This fails after the clone is made.
		"rate limits apply":            with(sharedClaim("x", mib), "iops=5"),
		"as a block device":            with(blockClaim("x", mib), "kind=fs"),
		"one node only":                multiNodeBlock,
		"file system can be shared":    from(id, sharedClaim("x", mib)),
		`the type "ext4"`:              sharedExt4,
		`type "btrfs"`:                 btrfs,
	} {
		refused(f.CreateVolume(f.ctx, r))(t, codes.InvalidArgument, text)
	}
	sharedOnce.VolumeCapabilities = append(sharedOnce.VolumeCapabilities, sharedClaim("x", mib).VolumeCapabilities...)
	f.delete(id, clone, f.create(sharedOnce))
	f.checkEmpty()
}

// The same request gives the same volume, another one is refused, and the ID survives a rename.
func TestRetriesLeakNoVolume(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", 2*mib))
	f.start(patience)
	equal(t, "repeated", f.create(blockClaim("pvc", 2*mib)), id)
	equal(t, "with a range that it is in", f.create(blockClaim("pvc", mib)), id)
	for _, other := range []*spec.CreateVolumeRequest{
		blockClaim("pvc", 3*mib), sharedClaim("pvc", 2*mib), with(blockClaim("pvc", 2*mib), "iops=5"), from(id, blockClaim("pvc", 2*mib)),
	} {
		refused(f.CreateVolume(f.ctx, other))(t, codes.AlreadyExists, "pvc")
	}
	call(t, root.Names.Rename, &atollv1.RenameRequest{From: f.user + "/pvc", To: f.user + "/renamed"})
	second := f.create(blockClaim("pvc", mib))
	f.delete(id, id)
	equal(t, "the volume with the old name", f.medium(second).Name, f.user+"/pvc")
	f.delete(second)
	f.checkEmpty()
}

func TestSharedFileSystem(t *testing.T) {
	f := newFixture(t)
	id := f.create(sharedClaim("shared", mib))
	put := func(id, name string, size int) error {
		return files.At(root.Do, f.medium(id).Name).Put(f.ctx, name, strings.NewReader(strings.Repeat("x", size)), int64(size), files.Attrs{})
	}
	quota := func(id string) int64 {
		return must(files.At(root.Do, f.medium(id).Name).Quota(f.ctx, "", ""))(t).Bytes
	}
	f.check(put(id, "small", 100))
	if err := put(id, "large", 2*mib); !errors.Is(err, atoll.ErrNoSpace) {
		t.Errorf("writing beyond the size: %v", err)
	}
	snapshot := f.snapshot(id, "before")
	expanded := must(f.ControllerExpandVolume(f.ctx, &spec.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &spec.CapacityRange{RequiredBytes: 8 * mib}}))(t)
	equal(t, "expansion", fmt.Sprint(expanded.CapacityBytes/mib, expanded.NodeExpansionRequired), "8 false")
	f.check(put(id, "large", 2*mib))
	equal(t, "size", must(f.ControllerGetVolume(f.ctx, &spec.ControllerGetVolumeRequest{VolumeId: id}))(t).Volume.CapacityBytes, 8*mib)
	equal(t, "size of the snapshot", must(f.GetSnapshot(f.ctx, &spec.GetSnapshotRequest{SnapshotId: snapshot}))(t).Snapshot.SizeBytes, mib)
	stream := must(f.GetMetadataAllocated(f.ctx, &spec.GetMetadataAllocatedRequest{SnapshotId: snapshot}))(t)
	refused(stream.Recv())(t, codes.InvalidArgument, "no blocks")

	f.delete(id)
	restored := f.create(from(snapshot, sharedClaim("restored", 3*mib)))
	equal(t, "quota", quota(restored), 3*mib)
	var names []string
	for entry, err := range files.At(root.Do, f.user+"/restored").List(f.ctx, "", false) {
		f.check(err)
		names = append(names, fmt.Sprint(entry.Size))
	}
	equal(t, "sizes of the restored files", strings.Join(names, " "), "100")
	f.deleteSnapshots(snapshot)
	f.delete(restored)
	f.checkEmpty()
}

func TestExpandAndDeleteInUse(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", mib))
	device := f.attach(id, "node1")
	for _, size := range []int64{3 * mib, 2 * mib} {
		r := must(f.ControllerExpandVolume(f.ctx, &spec.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &spec.CapacityRange{RequiredBytes: size}}))(t)
		equal(t, "expansion", fmt.Sprint(r.CapacityBytes/mib, f.medium(id).SizeBytes/mib, r.NodeExpansionRequired), "3 3 true")
	}
	f.check(device.Close())
	device = f.attach(id, "node1")
	refused(f.DeleteVolume(f.ctx, &spec.DeleteVolumeRequest{VolumeId: id}))(t, codes.FailedPrecondition, "in use on node1")
	f.check(device.Close())

	name := f.user + "/pvc"
	call(t, root.Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{name}, Name: "keep", Protected: true})
	refused(f.DeleteVolume(f.ctx, &spec.DeleteVolumeRequest{VolumeId: id}))(t, codes.FailedPrecondition, "protected")
	call(t, root.Versions.UpdateVersion, &atollv1.UpdateVersionRequest{Name: name + "@keep", Protected: new(false)})
	call(t, root.Volumes.AttachVolume, &atollv1.AttachVolumeRequest{Name: name, Id: atoll.UUID{1}.String(), Host: "lost"})
	f.delete(id)
	f.checkEmpty()
}

func TestListings(t *testing.T) {
	f := newFixture(t)
	var volumes, snapshots []string
	for _, name := range []string{"a", "a-b", "b", "c"} {
		volumes = append(volumes, f.create(blockClaim(name, mib)))
	}
	for i, name := range []string{"s", "s-t", "t", "u"} {
		snapshots = append(snapshots, f.snapshot(volumes[i%2], name))
	}
	call(t, root.Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{f.user + "/a"}, Name: "by-hand"})
	listSnapshots := func(source string) (ids []string) {
		for r := (&spec.ListSnapshotsRequest{MaxEntries: 1, SourceVolumeId: source}); ; {
			page := must(f.ListSnapshots(f.ctx, r))(t)
			ids = append(ids, page.Entries[0].Snapshot.SnapshotId)
			if r.StartingToken = page.NextToken; len(page.Entries) != 1 || page.NextToken == "" {
				return ids
			}
		}
	}
	var listed []string
	for r := (&spec.ListVolumesRequest{MaxEntries: 1}); ; {
		page := must(f.ListVolumes(f.ctx, r))(t)
		for _, e := range page.Entries {
			listed = append(listed, e.Volume.VolumeId)
			f.delete(e.Volume.VolumeId) // The token stays valid.
		}
		if r.StartingToken = page.NextToken; page.NextToken == "" {
			break
		}
	}
	if !slices.Equal(listed, volumes) || len(must(f.ListVolumes(f.ctx, &spec.ListVolumesRequest{}))(t).Entries) != 0 {
		t.Errorf("listed %v, want %v and then none", listed, volumes)
	}
	equal(t, "all snapshots", fmt.Sprint(listSnapshots("")), fmt.Sprint(snapshots))
	equal(t, "those of a volume", fmt.Sprint(listSnapshots(volumes[0])), fmt.Sprint([]string{snapshots[0], snapshots[2]}))
	refused(f.ListSnapshots(f.ctx, &spec.ListSnapshotsRequest{StartingToken: "after:x"}))(t, codes.Aborted, "token")
	f.deleteSnapshots(snapshots...)
	f.checkEmpty()
}

func TestCapacity(t *testing.T) {
	f := newFixture(t)
	available := func(redundancy string) int64 {
		return must(f.GetCapacity(f.ctx, &spec.GetCapacityRequest{Parameters: map[string]string{"redundancy": redundancy}}))(t).AvailableCapacity
	}
	// The server has three nodes of 4 GiB.
	if three, one := available("replicas=3"), available("replicas=1"); three <= 0 || three > 4<<30 || one <= 2*three || one > 12<<30 {
		t.Errorf("%d bytes with three replicas, %d with one", three, one)
	}
	equal(t, "with too few nodes", available("ec=4+2"), 0)
	call(t, root.Names.SetQuota, &atollv1.SetQuotaRequest{User: f.user, Bytes: 5 * mib})
	equal(t, "with a quota", available("replicas=1"), 5*mib)
}

func TestHealthEntries(t *testing.T) {
	problems := []*atollv1.Problem{{Severity: "critical", Text: "lost"}, {Severity: "degraded", Text: "short"}}
	for want, health := range map[string]*atollv1.GetMediumHealthResponse{
		"":                  {Health: "healthy"},
		"DEGRADED short":    {Health: "degraded", Problems: problems[1:], Tolerates: new(int32(1))},
		"INACCESSIBLE lost": {Health: "critical", Problems: problems, Tolerates: new(int32(-1))},
	} {
		got := ""
		for _, e := range healthEntries(health) {
			got += e.Status.String() + " " + e.Message
		}
		equal(t, health.Health, got, want)
	}
}

// Neither the driver nor its credential reaches anything outside the directory.
func TestCredentialIsLimited(t *testing.T) {
	f, other := newFixture(t), newFixture(t)
	own, foreign := f.create(blockClaim("own", mib)), other.create(blockClaim("foreign", mib))
	snapshot := other.snapshot(foreign, "foreign")
	denied := codes.PermissionDenied
	refused(f.DeleteVolume(f.ctx, &spec.DeleteVolumeRequest{VolumeId: foreign}))(t, denied, "another user")
	refused(f.DeleteSnapshot(f.ctx, &spec.DeleteSnapshotRequest{SnapshotId: snapshot}))(t, denied, "another user")
	refused(f.CreateSnapshot(f.ctx, &spec.CreateSnapshotRequest{Name: "s", SourceVolumeId: foreign}))(t, denied, "another user")
	refused(f.CreateVolume(f.ctx, from(foreign, blockClaim("x", mib))))(t, denied, "another user")
	refused(f.CreateVolume(f.ctx, from(snapshot, blockClaim("x", mib))))(t, denied, "another user")

	// Even root's credential does not take the driver out of its directory.
	f.cluster, other.cluster = &driver.Cluster{API: root, Directory: f.user}, f.cluster
	f.start(patience)
	f.delete(foreign)
	refused(f.CreateVolume(f.ctx, from(snapshot, blockClaim("x", mib))))(t, codes.NotFound, "snapshot")
	equal(t, "versions of the other's volume", other.medium(foreign).GetVersions(), 1)

	c, name, outside := other.cluster.API, f.medium(own).Name, f.user+"-outside"
	call(t, root.Volumes.CreateVolume, &atollv1.CreateVolumeRequest{Name: outside, SizeBytes: mib, Owner: f.user})
	second := func(_ any, err error) error { return err }
	for what, err := range map[string]error{
		"create at the top":  second(c.Volumes.CreateVolume(f.ctx, &atollv1.CreateVolumeRequest{Name: f.user + "x", SizeBytes: mib})),
		"create elsewhere":   second(c.Volumes.CreateVolume(f.ctx, &atollv1.CreateVolumeRequest{Name: other.user + "/x", SizeBytes: mib})),
		"make a directory":   second(c.Names.MakeDirectory(f.ctx, &atollv1.MakeDirectoryRequest{Path: "new/dir", Parents: true})),
		"clone out":          second(c.Versions.CloneVersion(f.ctx, &atollv1.CloneVersionRequest{Source: name, Name: "clone"})),
		"rename out":         second(c.Names.Rename(f.ctx, &atollv1.RenameRequest{From: name, To: "moved"})),
		"read another's":     second(c.Volumes.GetVolume(f.ctx, &atollv1.GetVolumeRequest{Name: other.user + "/foreign"})),
		"limit another's":    second(c.Names.SetLimits(f.ctx, &atollv1.SetLimitsRequest{Name: other.user + "/foreign"})),
		"limit outside":      second(c.Names.SetLimits(f.ctx, &atollv1.SetLimitsRequest{Name: outside})),
		"lift a quota":       second(c.Names.SetQuota(f.ctx, &atollv1.SetQuotaRequest{User: f.user})),
		"add a user":         second(c.Users.CreateUser(f.ctx, &atollv1.CreateUserRequest{Name: "x"})),
		"become root's peer": second(c.Users.UpdateUser(f.ctx, &atollv1.UpdateUserRequest{Name: f.user, Admin: new(true)})),
	} {
		if !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
