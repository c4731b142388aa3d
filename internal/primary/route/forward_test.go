package route_test

import (
	"context"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What belongs to a volume is done by the server that owns it, whichever is
// asked; versions are read from any.
func TestForward(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testForward)
}

func testForward(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--disk", testDir(t)), server.Options{})
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0)), server.Options{})
	defer mustStop(t, first)
	defer mustStop(t, second)
	ctx := t.Context()
	c := client(t, first) // asked is the first; owner is the second
	create(t, second, "disk1", "writethrough")
	dev := open(t, second, "disk1")
	put(t, dev, 0, 8192, 1)
	v := backup(t, c, "one", "disk1")[0]
	if v.Name != "one" || clienttest.CountOpen(first) != 0 {
		t.Errorf("made %v, the first server has %d volumes open", v, clienttest.CountOpen(first))
	}
	put(t, dev, 4096, 4096, 2)
	l, err := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk1"})
	if err != nil || len(l.Versions) != 1 {
		t.Errorf("listed %v %v", l, err)
	}
	if d := differences(t, c, "disk1", "one"); d != "1+1" {
		t.Errorf("differences %s", d)
	}
	_, err = apitest.Collect(api.Messages(c.Versions.Diff(ctx, &atollv1.DiffRequest{Name: "disk1", From: "none"})))
	want(t, err, atoll.ErrNotExist)
	if !strings.Contains(api.Hint(err), "disk1") {
		t.Errorf("the hint was lost: %v (%s)", err, api.Hint(err))
	}
	_, err = c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk1"}, Name: "one"})
	want(t, err, atoll.ErrExist)
	got, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk1", Open: true})
	if err != nil || !got.Open || got.GetVersions() != 1 || got.ServedBy != second.Env().Session().ID().String() || !strings.Contains(got.Urls[0], filepath.Dir(second.Socket())) {
		t.Errorf("volume %v %v", got, err)
	}
	_, err = c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk1"})
	want(t, err, atoll.ErrBusy)
	if r, err := c.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: "disk1", SizeBytes: 128 << 20}); err != nil || r.SizeBytes != 128<<20 || dev.Size() != 128<<20 {
		t.Errorf("resized %v %v", r, err)
	}
	clone, err := c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk1@one", Name: "clone"})
	if err != nil {
		t.Fatal(err)
	}
	task, err := c.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "clone"})
	if err != nil {
		t.Fatal(clone, err)
	}
	far := client(t, second)
	eventually(t, "the task is seen from the other server, and ends", func() bool {
		got, err := far.Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: task.Id})
		return err == nil && got.State == api.TaskDone
	})
	if all, err := far.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{}); err != nil || len(all.Tasks) != 1 {
		t.Errorf("tasks %v %v", all, err)
	}
	if g := backup(t, c, "", "clone", "disk1"); len(g) != 2 || g[0].Group == "" {
		t.Errorf("group %v", g)
	}

	view, _, err := clienttest.OpenExport(ctx, first, "disk1@one")
	if err != nil {
		t.Fatal(err)
	}
	if at(t, view, 4096) != 1 {
		t.Error("the version is not what was")
	}
	if _, err := c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "disk1@one"}); err != nil {
		t.Error(err)
	}
	if at(t, view, 4096) != 1 {
		t.Error("the view changed with the deletion of its version")
	}
	clienttest.Release(first, view)
	clienttest.Release(second, dev)
	if _, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: "disk1", To: "clone", Replace: true}); err != nil {
		t.Errorf("rename over a volume of the other server: %v", err)
	}
	if tr, err := c.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{}); err != nil || len(tr.Entries) != 1 || tr.Entries[0].Id != clone.Id {
		t.Errorf("trash %v %v", tr, err)
	}
	if d, err := c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "clone"}); err != nil || d.TrashId != v.MediumId {
		t.Errorf("deleted %v %v", d, err)
	}
}

// A client that waits at one server for a volume that another has open does not
// keep that server from passing calls on.
func TestForwardWhileAwaited(t *testing.T) {
	virtualtest.Run(t, testForwardWhileAwaited)
}

func testForwardWhileAwaited(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--disk", testDir(t)), server.Options{})
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0)), server.Options{})
	defer mustStop(t, first)
	defer mustStop(t, second)
	create(t, second, "disk1", "writethrough")
	dev := open(t, second, "disk1")
	id := clienttest.MediumID(t, first, "disk1")
	defer clienttest.Release(second, dev)
	ctx, cancel := context.WithCancel(t.Context())
	waited := make(chan error, 1)
	go func() {
		_, _, err := clienttest.OpenExport(ctx, first, "disk1")
		waited <- err
	}()
	eventually(t, "the client waits", func() bool { return clienttest.Has(first, id) })
	if _, err := client(t, first).Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "disk1"}); err != nil {
		t.Errorf("a call while a client waits: %v", err)
	}
	cancel()
	if err := <-waited; err == nil {
		t.Error("two servers have the volume open")
	}
}

// A call about a volume whose owner has just died waits for its lease to end, and
// is done here then.
func TestForwardToDead(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testForwardToDead)
}

func testForwardToDead(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--disk", testDir(t)), server.Options{})
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0)), server.Options{})
	defer mustStop(t, first)
	defer mustStop(t, second)
	create(t, second, "disk1", "writethrough")
	dev := open(t, second, "disk1")
	put(t, dev, 0, 4096, 1)
	// Nobody listens at the owner's address any more; its lease ends a second
	// later.
	for _, srv := range second.HTTPServers() {
		if err := srv.Close(); err != nil {
			t.Fatal(err)
		}
	}
	var ended atomic.Bool
	gone := time.AfterFunc(time.Second, func() {
		ended.Store(true)
		if err := first.Env().Catalog.EndSession(t.Context(), second.Env().Session().ID()); err != nil {
			t.Error(err)
		}
	})
	defer gone.Stop()
	v := backup(t, client(t, first), "one", "disk1")[0]
	if v.Name != "one" || !ended.Load() {
		t.Errorf("made %v; the owner had lost its lease: %v", v, ended.Load())
	}
	if !isOpen(first, "disk1") {
		t.Error("not taken over")
	}
	clienttest.Release(second, dev)
}
