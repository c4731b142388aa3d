package csi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestSnapshotsOutliveTheirVolume(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", mib))
	f.write(id, 0, 4096, 1)
	first := f.snapshot(id, "first")
	f.write(id, 0, 8192, 2)
	second := f.snapshot(id, "second")
	f.write(id, 0, mib, 3)
	clone := f.create(from(id, blockClaim("clone", mib)))
	equal(t, "versions after the clone", f.medium(id).GetVersions(), 2)
	call(t, root.Versions.SetSchedule, &atollv1.SetScheduleRequest{Name: f.user + "/pvc", Schedule: "daily=1"})
	call(t, root.Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{f.user + "/pvc"}})

	f.delete(id)
	kept := f.medium(id)
	equal(t, "bytes, versions and schedule that stay", fmt.Sprint(kept.GetMappedBytes(), kept.GetVersions(), kept.Schedule == ""), "8192 2 true")
	refused(f.ControllerGetVolume(f.ctx, &spec.ControllerGetVolumeRequest{VolumeId: id}))(t, codes.NotFound, id)
	refused(f.CreateSnapshot(f.ctx, &spec.CreateSnapshotRequest{Name: "third", SourceVolumeId: id}))(t, codes.NotFound, id)
	equal(t, "a repeated snapshot", f.snapshot(id, "first"), first)
	f.deleteSnapshots(second)
	equal(t, "bytes that stay", f.medium(id).GetMappedBytes(), 4096)

	tooSmall := from(first, blockClaim("pvc", 4096))
	tooSmall.CapacityRange.LimitBytes = 4096
	refused(f.CreateVolume(f.ctx, tooSmall))(t, codes.OutOfRange, "needs 1048576 bytes")
	restored := f.create(from(first, blockClaim("pvc", 2*mib)))
	f.deleteSnapshots(first)
	equal(t, "size of the restored volume", f.medium(restored).SizeBytes, 2*mib)
	equal(t, "restored", f.firstByte(restored), 1)
	equal(t, "cloned", f.firstByte(clone), 3)
	f.delete(restored, clone)
	f.checkEmpty()
}

// Calls that share a source wait for each other instead of failing.
func TestManyOfOneSource(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", mib))
	var calls sync.WaitGroup
	for i := range 3 {
		calls.Go(func() {
			_, cloned := f.CreateVolume(f.ctx, from(id, blockClaim(fmt.Sprint("clone", i), mib)))
			_, taken := f.CreateSnapshot(f.ctx, &spec.CreateSnapshotRequest{Name: fmt.Sprint("snapshot", i), SourceVolumeId: id})
			if err := errors.Join(cloned, taken); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	equal(t, "versions", f.medium(id).GetVersions(), 3)
}

// A writer counts up in one volume and then in the other, so the second is never ahead at any one instant.
func TestGroupSnapshot(t *testing.T) {
	f := newFixture(t)
	a, b := f.create(blockClaim("a", mib)), f.create(blockClaim("b", mib))
	devices := [2]interface {
		WriteAt(context.Context, []byte, int64) error
		Close() error
	}{f.attach(a, "node"), f.attach(b, "node")}
	started, stop, stopped := make(chan struct{}), make(chan struct{}), make(chan error)
	go func() {
		for count := byte(1); ; count++ {
			if err := errors.Join(devices[0].WriteAt(f.ctx, []byte{count}, 0), devices[1].WriteAt(f.ctx, []byte{count}, 0)); err != nil {
				t.Error(err)
			}
			select {
			case started <- struct{}{}:
			case <-stop:
				stopped <- errors.Join(devices[0].Close(), devices[1].Close())
				return
			default:
			}
		}
	}()
	<-started
	request := &spec.CreateVolumeGroupSnapshotRequest{Name: "group", SourceVolumeIds: []string{b, a}, Parameters: map[string]string{"freeze": "false"}}
	response, err := f.CreateVolumeGroupSnapshot(f.ctx, request)
	close(stop)
	f.check(errors.Join(<-stopped, err))
	group, ids := response.GroupSnapshot, []string{a + "@group", b + "@group"}
	first, second := f.create(from(ids[0], blockClaim("first", mib))), f.create(from(ids[1], blockClaim("second", mib)))
	if x, y := f.firstByte(first), f.firstByte(second); x-y > 1 {
		t.Errorf("the snapshots have the counts %d and %d", x, y)
	}
	for _, s := range group.Snapshots {
		equal(t, "member", fmt.Sprint(s.GroupSnapshotId, s.SizeBytes, s.ReadyToUse), "group1048576 true")
	}
	equal(t, "repeated", must(f.CreateVolumeGroupSnapshot(f.ctx, request))(t).GroupSnapshot.String(), group.String())

	for _, volumes := range [][]string{{a}, {a, b, first}, {first}} {
		refused(f.CreateVolumeGroupSnapshot(f.ctx, &spec.CreateVolumeGroupSnapshotRequest{Name: "group", SourceVolumeIds: volumes}))(t, codes.AlreadyExists, "group")
	}
	refused(f.CreateVolumeGroupSnapshot(f.ctx, &spec.CreateVolumeGroupSnapshotRequest{Name: "other", SourceVolumeIds: []string{a, "gone"}}))(t, codes.NotFound, "gone")
	refused(f.DeleteSnapshot(f.ctx, &spec.DeleteSnapshotRequest{SnapshotId: ids[0]}))(t, codes.InvalidArgument, "group snapshot")
	refused(f.DeleteVolumeGroupSnapshot(f.ctx, &spec.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: "group", SnapshotIds: ids[:1]}))(t, codes.InvalidArgument, ids[1])
	f.delete(a, b, first, second)
	get := &spec.GetVolumeGroupSnapshotRequest{GroupSnapshotId: "group", SnapshotIds: ids}
	equal(t, "after its volumes are deleted", must(f.GetVolumeGroupSnapshot(f.ctx, get))(t).GroupSnapshot.String(), group.String())
	must(f.DeleteVolumeGroupSnapshot(f.ctx, &spec.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: "group", SnapshotIds: ids}))(t)
	refused(f.GetVolumeGroupSnapshot(f.ctx, get))(t, codes.NotFound, "group")
	f.checkEmpty()
}

// If a server dies while it takes a group, some members may exist. They are of another instant than the rest would be.
func TestPartOfGroupIsReplaced(t *testing.T) {
	f := newFixture(t)
	a, b := f.create(blockClaim("a", mib)), f.create(blockClaim("b", mib))
	request := &spec.CreateVolumeGroupSnapshotRequest{Name: "group", SourceVolumeIds: []string{a, b}}
	must(f.CreateVolumeGroupSnapshot(f.ctx, request))(t)
	call(t, root.Versions.DeleteVersion, &atollv1.DeleteVersionRequest{Name: f.user + "/b@group"})
	f.write(a, 0, 1, 7)
	equal(t, "members", len(must(f.CreateVolumeGroupSnapshot(f.ctx, request))(t).GroupSnapshot.Snapshots), 2)
	equal(t, "content", f.firstByte(f.create(from(a+"@group", blockClaim("c", mib)))), 7)
}

func TestLargestGroupFitsVersion(t *testing.T) {
	f := newFixture(t)
	f.create(blockClaim("a", mib))
	var media []*atollv1.Entry
	for i := range maxGroup {
		media = append(media, &atollv1.Entry{Id: fmt.Sprintf("%016x", i), Kind: string(catalog.KindFS), Properties: map[string]string{sizeProperty: fmt.Sprint(int64(64 << 40))}})
	}
	f.create(blockClaim("b", mib))
	call(t, root.Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{f.user + "/a", f.user + "/b"}, Properties: snapshotProperties(groupSnapshot, media)})
}

// A snapshot and a clone have what the node writes when it is frozen, and not what it writes when it is thawed.
func TestSnapshotFreezesNode(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", mib))
	device := f.attach(id, "node1")
	freezes, thawed := make(chan byte, 1), make(chan error, 1)
	ctx, cancel := context.WithCancel(f.ctx)
	var node sync.WaitGroup
	defer node.Wait()
	defer cancel()
	node.Go(func() {
		f.cluster.ServeFreezes(ctx, id, "node1", slog.New(slog.DiscardHandler), func(ctx context.Context) (func(), error) {
			cached := <-freezes
			if cached == 0 {
				return nil, errors.New("the device is stuck")
			}
			return func() { thawed <- device.WriteAt(f.ctx, []byte{99}, 0) }, device.WriteAt(ctx, []byte{cached}, 0)
		})
	})
	freezes <- 1
	snapshot := f.snapshot(id, "frozen")
	f.check(<-thawed)
	freezes <- 2
	clone := f.create(from(id, blockClaim("clone", mib)))
	f.check(<-thawed)
	equal(t, "snapshot", f.firstByte(f.create(from(snapshot, blockClaim("restored", mib)))), 1)
	equal(t, "clone", f.firstByte(clone), 2)

	freezes <- 0
	refused(f.CreateSnapshot(f.ctx, &spec.CreateSnapshotRequest{Name: "failed", SourceVolumeId: id}))(t, codes.Unavailable, "the device is stuck")
	equal(t, "versions", f.medium(id).GetVersions(), 1)
	f.check(device.Close())
}

// receive collects a stream of ranges as text, in KiB, with a semicolon after each message.
func receive[M interface {
	GetBlockMetadata() []*spec.BlockMetadata
	GetVolumeCapacityBytes() int64
}](next func() (M, error)) (string, error) {
	var text strings.Builder
	for {
		message, err := next()
		if err == io.EOF {
			return text.String(), nil
		}
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&text, "%dM", message.GetVolumeCapacityBytes()/mib)
		for _, r := range message.GetBlockMetadata() {
			fmt.Fprintf(&text, " %d+%d", r.ByteOffset>>10, r.SizeBytes>>10)
		}
		text.WriteString(";")
	}
}

func TestSnapshotMetadata(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", mib))
	empty := f.snapshot(id, "empty")
	f.write(id, 0, 8192, 1)
	f.write(id, 100<<10+5, 1, 1)
	f.write(id, 200<<10, 4096, 1)
	first := f.snapshot(id, "first")
	must(f.ControllerExpandVolume(f.ctx, &spec.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &spec.CapacityRange{RequiredBytes: 2 * mib}}))(t)
	f.write(id, 4096, 4096, 2)
	f.write(id, mib, 4096, 2)
	device := f.attach(id, "node")
	f.check(errors.Join(device.Trim(f.ctx, 200<<10, 4096), device.Close()))
	second := f.snapshot(id, "second")
	f.write(id, 500<<10, 4096, 3)

	allocated := func(snapshot string, offset int64, maxSize int32) (string, error) {
		return receive(must(f.GetMetadataAllocated(f.ctx, &spec.GetMetadataAllocatedRequest{SnapshotId: snapshot, StartingOffset: offset, MaxResults: maxSize}))(t).Recv)
	}
	delta := func(base, target string, offset int64) (string, error) {
		return receive(must(f.GetMetadataDelta(f.ctx, &spec.GetMetadataDeltaRequest{BaseSnapshotId: base, TargetSnapshotId: target, StartingOffset: offset, MaxResults: 1}))(t).Recv)
	}
	equal(t, "empty", must(allocated(empty, 0, 0))(t), "1M;")
	equal(t, "first", must(allocated(first, 0, 1))(t), "1M 0+8;1M 100+4;1M 200+4;")
	equal(t, "from within a block", must(allocated(first, 100<<10+1, 1))(t), "1M 100+4;1M 200+4;")
	equal(t, "from the end", must(allocated(first, mib, 0))(t), "1M;")
	equal(t, "second", must(allocated(second, 0, 1))(t), "2M 0+8;2M 100+4;2M 1024+4;")
	equal(t, "delta", must(delta(first, second, 0))(t), "2M 4+4;2M 200+4;2M 1024+4;")
	equal(t, "resumed delta", must(delta(first, second, 8<<10))(t), "2M 200+4;2M 1024+4;")
	equal(t, "no delta", must(delta(first, first, 0))(t), "1M;")
	refused(allocated(first, mib+1, 0))(t, codes.OutOfRange, "offset")
	refused(allocated(first, -1, 0))(t, codes.OutOfRange, "offset")
	refused(allocated(first, 0, -1))(t, codes.InvalidArgument, "max_results")
	refused(allocated(id+"@missing", 0, 0))(t, codes.NotFound, "missing")
	refused(delta(second, first, 0))(t, codes.InvalidArgument, "newer")
	refused(delta(f.snapshot(f.create(blockClaim("other", mib)), "other"), first, 0))(t, codes.InvalidArgument, "different volumes")
}
