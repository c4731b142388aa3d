package csi

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/attach"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// cutter interrupts each call after a number of changes, as if the driver had died, and repeats it.
type cutter struct {
	*fixture
	changes int64
	cut     bool // cut says that some call made that many changes.
}

func cutAndRepeat[Q, R any](c *cutter, method func(context.Context, *Q, ...grpc.CallOption) (*R, error), request *Q) *R {
	c.t.Helper()
	var left atomic.Int64
	left.Store(c.changes)
	c.intercept.Store(new(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		name := path.Base(r.URL.Path)
		reads := r.Method == http.MethodGet || strings.HasPrefix(name, "Get") || strings.HasPrefix(name, "List") || name == "FreezeVolume"
		switch {
		case left.Load() <= 0:
		case reads || left.Add(-1) > 0:
			next.ServeHTTP(w, r)
			return
		default: // The change is made, but the driver gets no reply.
			next.ServeHTTP(httptest.NewRecorder(), r)
		}
		panic(http.ErrAbortHandler)
	}))
	_, err := method(c.ctx, request)
	c.intercept.Store(nil)
	if cut := left.Load() <= 0; cut != (err != nil) || cut && isFinal(err) {
		c.t.Fatalf("%v with %d changes left: %v", request, left.Load(), err)
	}
	c.cut = c.cut || err != nil
	return must(method(c.ctx, request))(c.t)
}

// Each call is cut short after its first change, its second and so on, and then repeated.
func TestCallsSurviveBeingCutShort(t *testing.T) {
	tiertest.Extended(t)
	f := newFixture(t)
	for c := (&cutter{fixture: f, cut: true}); c.cut && !t.Failed(); {
		c.changes, c.cut = c.changes+1, false
		create := func(r *spec.CreateVolumeRequest) string { return cutAndRepeat(c, f.CreateVolume, r).Volume.VolumeId }
		id, shared := create(blockClaim("pvc", mib)), create(sharedClaim("shared", mib))
		f.write(id, 0, 1, 1)
		snapshot := cutAndRepeat(c, f.CreateSnapshot, &spec.CreateSnapshotRequest{Name: "single", SourceVolumeId: id}).Snapshot.SnapshotId
		cutAndRepeat(c, f.CreateVolumeGroupSnapshot, &spec.CreateVolumeGroupSnapshotRequest{Name: "group", SourceVolumeIds: []string{id, shared}})
		clone := create(from(id, with(blockClaim("clone", 2*mib), "redundancy=replicas=2", "iops=1000")))
		equal(t, "quota", must(files.At(root.Do, f.user+"/shared").Quota(f.ctx, "", ""))(t).Bytes, mib)
		cutAndRepeat(c, f.ControllerExpandVolume, &spec.ControllerExpandVolumeRequest{VolumeId: shared, CapacityRange: &spec.CapacityRange{RequiredBytes: 2 * mib}})
		equal(t, "size", f.medium(shared).Properties[sizeProperty], fmt.Sprint(2*mib))
		v := f.medium(clone)
		equal(t, "clone", fmt.Sprint(v.SizeBytes/mib, v.Replicas, v.Limits.GetIops().GetRate(), len(v.Properties), f.firstByte(clone)), "2 2 1000 1 1")
		equal(t, "versions", f.medium(id).GetVersions(), 2)

		for _, volume := range []string{id, shared, clone} {
			cutAndRepeat(c, f.DeleteVolume, &spec.DeleteVolumeRequest{VolumeId: volume})
		}
		equal(t, "name of the deleted volume", f.medium(id).Name, f.user+"/"+deletedPrefix+id)
		cutAndRepeat(c, f.DeleteVolumeGroupSnapshot, &spec.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: "group"})
		cutAndRepeat(c, f.DeleteSnapshot, &spec.DeleteSnapshotRequest{SnapshotId: snapshot})
		f.checkEmpty()
	}
}

// before runs fn once, before the driver's call of that name is passed on for the nth time.
func (f *fixture) before(procedure string, n int64, fn func()) {
	var calls atomic.Int64
	f.intercept.Store(new(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if path.Base(r.URL.Path) == procedure && calls.Add(1) == n {
			fn()
		}
		next.ServeHTTP(w, r)
	}))
}

// A schedule can create a version until the deletion has ended it. That version goes too.
func TestDeleteRemovesLateVersion(t *testing.T) {
	f := newFixture(t)
	id := f.create(blockClaim("pvc", mib))
	snapshot := f.snapshot(id, "kept")
	f.before("SetSchedule", 1, func() {
		if _, err := root.Versions.CreateVersion(f.ctx, &atollv1.CreateVersionRequest{Media: []string{f.user + "/pvc"}}); err != nil {
			t.Error(err)
		}
	})
	f.delete(id)
	equal(t, "versions that stay", f.medium(id).GetVersions(), 1)
	f.deleteSnapshots(snapshot)
	f.checkEmpty()
}

// A node that is not connected, as after a failover, has time to come back.
func TestDeleteWaitsForDisconnectedNode(t *testing.T) {
	f := newFixture(t)
	f.lostAfter = time.Hour
	f.start(patience)
	id := f.create(blockClaim("pvc", mib))
	volume := f.medium(id)
	call(t, root.Volumes.AttachVolume, &atollv1.AttachVolumeRequest{Name: volume.Name, Id: atoll.UUID{1}.String(), Host: "node1"})
	devices := make(chan *attach.Volume, 1)
	f.before("GetVolume", 2, func() {
		device, err := attach.Open(f.ctx, attach.Options{API: root, Volume: volume, Host: "node1", Force: true, Timeout: patience})
		if err != nil {
			t.Error(err)
			return
		}
		devices <- device
	})
	refused(f.DeleteVolume(f.ctx, &spec.DeleteVolumeRequest{VolumeId: id}))(t, codes.FailedPrecondition, "in use on node1")
	if !t.Failed() {
		f.check((<-devices).Close())
	}
}

func TestDeleteSparesNewOwnerOfName(t *testing.T) {
	f := newFixture(t)
	id, other := f.create(blockClaim("pvc", mib)), f.create(blockClaim("other", mib))
	f.before("MoveToTrash", 1, func() {
		for _, r := range []*atollv1.RenameRequest{{From: f.user + "/pvc", To: f.user + "/renamed"}, {From: f.user + "/other", To: f.user + "/pvc"}} {
			if _, err := root.Names.Rename(f.ctx, r); err != nil {
				t.Error(err)
			}
		}
	})
	refused(f.DeleteVolume(f.ctx, &spec.DeleteVolumeRequest{VolumeId: id}))(t, codes.Aborted, "no longer the name")
	f.delete(id)
	equal(t, "the other volume", f.medium(other).Name, f.user+"/pvc")

	call(t, root.Trash.MoveToTrash, &atollv1.MoveToTrashRequest{Name: f.user + "/pvc"})
	f.delete(other)
	equal(t, "what an administrator has put into the trash", len(call(t, f.cluster.API.Trash.ListTrash, &atollv1.ListTrashRequest{}).Entries), 1)
}

// A call that the cluster does not answer makes others on its volume ABORTED, ends at its deadline, and frees the volume.
func TestHungCallDoesNotBlockVolume(t *testing.T) {
	f := newFixture(t)
	id, other := f.create(blockClaim("pvc", mib)), f.create(blockClaim("other", mib))
	hung := make(chan struct{})
	arrived := sync.OnceFunc(func() { close(hung) })
	hang := func(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
		_, _ = io.Copy(io.Discard, r.Body)
		arrived()
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	}
	f.intercept.Store(&hang)
	request := &spec.DeleteVolumeRequest{VolumeId: id}
	ctx, giveUp := context.WithCancel(f.ctx)
	var first sync.WaitGroup
	first.Go(func() { refused(f.DeleteVolume(ctx, request))(t, codes.Canceled, "") })
	<-hung
	f.intercept.Store(nil)
	refused(f.DeleteVolume(f.ctx, request))(t, codes.Aborted, id)
	f.delete(other)
	giveUp()
	first.Wait()
	for began := time.Now(); ; { // This repeats until the driver has noticed.
		if _, err := f.DeleteVolume(f.ctx, request); status.Code(err) != codes.Aborted || time.Since(began) > patience {
			f.check(err)
			break
		}
	}
	f.checkEmpty()

	f.intercept.Store(&hang)
	f.start(20 * time.Millisecond)
	for range 2 {
		refused(f.DeleteVolume(f.ctx, request))(t, codes.DeadlineExceeded, "")
	}
}
