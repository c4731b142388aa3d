package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// refillable starts servers on an external etcd that a test can lose and refill.
type refillable struct {
	t     *testing.T
	store *kv.Memory
}

func newRefillable(t *testing.T) *refillable {
	r := &refillable{t: t}
	r.refill(nil)
	return r
}

// refill replaces the etcd by one that holds a backup, or nothing.
func (r *refillable) refill(b *catalog.Backup) {
	store := kv.NewMemory(kv.MemoryOptions{})
	r.t.Cleanup(func() { _ = store.Close() })
	r.store = store
	if b != nil {
		clienttest.NoError(r.t, catalog.Load(r.t.Context(), store.Client("operator"), b))
	}
}

func (r *refillable) config(disks int, flags ...string) *Config {
	dir := testDir(r.t)
	for i := range disks {
		flags = append(flags, "--disk", fmt.Sprintf("%s/disk%d", dir, i))
	}
	return testConfig(r.t, dir, append(flags, "--etcd", "unix://"+dir+"/unused.sock", "--disk-limit", "1G", "--evict-after", "1s")...)
}

func (r *refillable) start(cfg *Config) *Server {
	return start(r.t, cfg, Options{Machine: Machine{Store: r.store.Client(cfg.Data)}})
}

// staleVolumeMiB is the size of the volumes of these tests.
const staleVolumeMiB = 12

func createFilled(t *testing.T, s *Server, name, redundancy string) {
	t.Helper()
	clienttest.Succeeds(t)(s.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, SizeBytes: staleVolumeMiB << 20, Redundancy: redundancy}))
	refillVolume(t, s, name, 1)
}

func refillVolume(t *testing.T, s *Server, name string, seed uint64) {
	t.Helper()
	dev := open(t, s, name)
	defer export.Release(dev)
	noise(t, dev, staleVolumeMiB, seed)
	clienttest.NoError(t, dev.Flush(t.Context()))
}

func wantFilled(t *testing.T, s *Server, name string, seed uint64) {
	t.Helper()
	dev := open(t, s, name)
	same(t, dev, staleVolumeMiB, seed)
	export.Release(dev)
	r, err := s.control.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: name, ReadAll: true})
	if err != nil || len(r.Problems) > 0 {
		t.Errorf("verify %s: %v %v", name, r, err)
	}
}

func backUp(t *testing.T, s *Server) *catalog.Backup {
	t.Helper()
	b, err := s.cat.Backup(t.Context())
	clienttest.NoError(t, err)
	return b
}

func awaitReconciled(t *testing.T, s *Server) {
	t.Helper()
	eventually(t, "reconciled", func() bool { return s.cat.State().Restored == nil })
}

// drainAway moves everything off some nodes, and removes them.
func drainAway(t *testing.T, s *Server, ids ...atoll.NodeID) {
	t.Helper()
	for _, id := range ids {
		clienttest.Succeeds(t)(s.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: uint32(id), State: "draining", Remove: true}))
	}
	eventually(t, "drained", func() bool {
		return !slices.ContainsFunc(ids, func(id atoll.NodeID) bool { return s.cat.State().Nodes[id].State != catalog.NodeRemoved })
	})
}

func TestBackupOlderThanEverything(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testBackupOlderThanEverything)
}

func testBackupOlderThanEverything(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(7)
	s := r.start(cfg)
	for _, name := range []string{"wide", "narrow", "rewritten", "untouched", "trashed"} {
		createFilled(t, s, name, "")
	}
	for _, name := range []string{"rewritten", "untouched", "trashed"} {
		ok(s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name, Expires: timestamppb.New(time.Now().Add(time.Hour))}))
	}
	backup := backUp(t, s)

	createFilled(t, s, "coded", "ec=2+1")
	recode(t, s, "coded")
	for name, redundancy := range map[string]string{"wide": "ec=4+2", "narrow": "ec=3+1"} {
		ok(s.control.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: name, Redundancy: redundancy}))
		recode(t, s, name)
	}
	ok(s.control.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "rewritten"}))
	ok(s.control.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "untouched"}))
	refillVolume(t, s, "rewritten", 2)
	var replaced atoll.NodeID
	for _, set := range s.cat.State().Copysets {
		if len(set.Nodes) == 4 {
			replaced = set.Nodes[0]
		}
	}
	ok(s.control.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: testDir(t)}))
	drainAway(t, s, replaced)
	mustStop(t, s)

	r.refill(backup)
	s = r.start(cfg)
	defer mustStop(t, s)
	if !s.cat.State().Nodes[replaced].Up {
		ok(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(replaced), State: "removed", Lost: true}))
	}
	awaitReconciled(t, s)
	for name, seed := range map[string]uint64{"coded": 1, "wide": 1, "narrow": 1, "rewritten": 2, "untouched": 1} {
		t.Run(name, func(t *testing.T) { wantFilled(t, s, name, seed) })
	}
	trash, err := s.cat.Trashed(ctx, 0, 0)
	if err != nil || len(trash) != 1 || time.Until(trash[0].Trash.Expires) < 6*24*time.Hour {
		t.Errorf("the trash has %+v, %v", trash, err)
	}
}

func TestFenceOutlastsOldBackup(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testFenceOutlastsOldBackup)
}

func testFenceOutlastsOldBackup(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	names := []string{"fenced", "taken", "unlogged"}
	for _, name := range names {
		ok(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20}))
		ok(s.control.Volumes.AttachVolume(ctx, &atollv1.AttachVolumeRequest{Name: name, Id: strings.Repeat("1", 32), Host: "old"}))
	}
	unlogged := clienttest.MediumID(t, s, "unlogged")
	eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, s, unlogged) })
	backup := backUp(t, s)
	ok(s.control.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: "fenced"}))
	ok(s.control.Volumes.AttachVolume(ctx, &atollv1.AttachVolumeRequest{Name: "taken", Id: strings.Repeat("2", 32), Host: "new", Force: true}))
	rec, err := s.cat.Medium(ctx, unlogged)
	clienttest.NoError(t, err)
	export.RemoveAttachments(&rec, atoll.UUID{}) // A volume that cannot be opened is fenced like this.
	ok(s.cat.UpdateMedium(ctx, rec))
	mustStop(t, s)

	r.refill(backup)
	s = r.start(cfg)
	defer mustStop(t, s)
	awaitReconciled(t, s)
	for _, name := range names {
		rec, err := s.cat.MediumByName(ctx, name)
		if list := export.Attachments(rec); err != nil || len(list) > 0 {
			t.Errorf("%s is attached on %v: %v", name, list, err)
		}
	}
	ok(s.control.Volumes.AttachVolume(ctx, &atollv1.AttachVolumeRequest{Name: "taken", Id: strings.Repeat("3", 32), Host: "new", Exclusive: true}))
}

// drainFirstNodes moves everything off the nodes 1 to 3, which stay in the cluster.
func drainFirstNodes(t *testing.T, s *Server) {
	t.Helper()
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	for id := range uint32(3) {
		ok(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id + 1, State: "draining"}))
	}
	eventually(t, "drained", func() bool {
		return !slices.ContainsFunc([]atoll.NodeID{1, 2, 3}, func(id atoll.NodeID) bool {
			sets, moves := clienttest.MemberOf(s, id)
			return sets+moves > 0
		})
	})
}

// rosters waits until each disk of a server lists so many nodes of its host, and returns these files.
func rosters(t *testing.T, s *Server, nodes int) (paths []string) {
	t.Helper()
	for _, k := range s.disks.List() {
		path := filepath.Join(k.Path, "roster")
		eventually(t, "the disk lists the new nodes", func() bool {
			text, _ := os.ReadFile(path)
			return strings.Count(string(text), s.cfg.Host) >= nodes
		})
		paths = append(paths, path)
	}
	return paths
}

func removeFiles(t *testing.T, paths []string) {
	t.Helper()
	for _, path := range paths {
		clienttest.NoError(t, os.Remove(path))
	}
}

// Only the logs on the old nodes mention the new ones.
func TestNodesNewerThanBackup(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) { testNodesNewerThanBackup(t, true) })
}

// Only the old disks' rosters mention the new nodes.
func TestMediumWrittenOnlyToNewerNodes(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) { testNodesNewerThanBackup(t, false) })
}

func testNodesNewerThanBackup(t *testing.T, writesToOld bool) {
	r := newRefillable(t)
	cfg := r.config(3)
	s := r.start(cfg)
	createFilled(t, s, "old", "")
	if !writesToOld {
		eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, s, clienttest.MediumID(t, s, "old")) })
	}
	backup := backUp(t, s)
	lateCfg := r.config(3, "--roles", "node", "--join", cfg.Listen, "--token", token(t, s, 0))
	late := r.start(lateCfg)
	eventually(t, "nodes up", func() bool { return s.control.Manage.Policies.ActiveNodes() == 6 })
	lists := rosters(t, s, 6)
	if !writesToOld {
		drainFirstNodes(t, s)
	}
	refillVolume(t, s, "old", 2)
	mustStop(t, s)
	if writesToOld {
		removeFiles(t, lists)
	}
	_ = late.Stop() // It has lost its controller.

	r.refill(backup)
	s = r.start(cfg)
	defer mustStop(t, s)
	eventually(t, "the new nodes are listed", func() bool { return len(s.cat.State().Nodes) == 6 })
	time.Sleep(virtualtest.Limit(10*time.Second, time.Second))
	if s.cat.State().Restored == nil {
		t.Fatal("reconciled without the new nodes")
	}
	defer mustStop(t, r.start(lateCfg))
	awaitReconciled(t, s)
	wantFilled(t, s, "old", 2)
}

// Nothing on the old nodes mentions the new ones, which come up after the reconciliation.
func TestUnclaimedSegments(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testUnclaimedSegments)
}

func testUnclaimedSegments(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	create(t, s, "idle", "writeback")
	eventually(t, "a copyset", func() bool { return len(s.cat.State().Copysets) > 0 })
	backup := backUp(t, s)
	lateCfg := r.config(4, "--roles", "node", "--join", cfg.Listen, "--token", token(t, s, 0))
	late := r.start(lateCfg)
	eventually(t, "nodes up", func() bool { return s.control.Manage.Policies.ActiveNodes() == 7 })
	drainFirstNodes(t, s)
	ids := map[string]string{}
	for name, redundancy := range map[string]string{"plain": "", "coded": "ec=3+1", "junk": ""} {
		createFilled(t, s, name, redundancy)
		recode(t, s, name)
		ids[name] = clienttest.MediumID(t, s, name).String()
	}
	clienttest.CreateVersion(t, client(t, s), "gold", "junk")
	ok(s.control.Versions.UpdateVersion(ctx, lockRequest("junk@gold", time.Hour)))
	ok(s.control.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "plain", Name: "clone"}))
	clienttest.CreateVersion(t, client(t, s), "gold", "clone")
	ok(s.control.Versions.UpdateVersion(ctx, lockRequest("clone@gold", time.Hour)))
	ids["clone"] = clienttest.MediumID(t, s, "clone").String()
	lists := rosters(t, s, 7)
	mustStop(t, s)
	removeFiles(t, lists)
	_ = late.Stop() // It has lost its controller.

	r.refill(backup)
	s = r.start(cfg)
	defer mustStop(t, s)
	awaitReconciled(t, s)
	defer mustStop(t, r.start(lateCfg))
	unclaimed := func() (texts []string) {
		for _, p := range s.monitor.Health().Problems {
			if p.Code == "segments-unclaimed" && p.Severity == catalog.SeverityDegraded {
				texts = append(texts, p.Text)
			}
		}
		return texts
	}
	eventually(t, "status names them", func() bool { return len(unclaimed()) == 4 })
	if text := strings.Join(unclaimed(), "\n"); !strings.Contains(text, ids["plain"]) || !strings.Contains(text, `"plain"`) {
		t.Errorf("status says:\n%s", text)
	}
	time.Sleep(virtualtest.Limit(30*time.Second, 0)) // The nodes evict what they can.

	remote := remoteAdmin(t, s)
	parent := &atollv1.DiscardSegmentsRequest{Id: ids["plain"]} // Only the log of its clone has a lock.
	clienttest.WantError(t, clienttest.ErrorOf(remote.Cluster.DiscardSegments(ctx, parent)), atoll.ErrDenied)
	clienttest.WantError(t, clienttest.ErrorOf(s.control.Cluster.AdoptSegments(ctx, &atollv1.AdoptSegmentsRequest{Id: ids["plain"], Name: "idle"})), atoll.ErrExist)
	ok(s.control.Cluster.AdoptSegments(ctx, &atollv1.AdoptSegmentsRequest{Id: ids["plain"], Name: "renamed"}))
	ok(s.control.Cluster.AdoptSegments(ctx, &atollv1.AdoptSegmentsRequest{Id: ids["clone"]}))
	ok(s.control.Cluster.AdoptSegments(ctx, &atollv1.AdoptSegmentsRequest{Id: ids["coded"]}))
	clienttest.WantError(t, clienttest.ErrorOf(s.control.Cluster.DiscardSegments(ctx, &atollv1.DiscardSegmentsRequest{Id: ids["coded"]})), atoll.ErrConflict)
	discard := &atollv1.DiscardSegmentsRequest{Id: ids["junk"]} // Only its log knows of the lock.
	clienttest.WantError(t, clienttest.ErrorOf(remote.Cluster.DiscardSegments(ctx, discard)), atoll.ErrDenied)
	ok(client(t, s).Cluster.DiscardSegments(ctx, discard))
	clienttest.WantError(t, clienttest.ErrorOf(s.control.Cluster.AdoptSegments(ctx, &atollv1.AdoptSegmentsRequest{Id: ids["junk"]})), atoll.ErrNotExist)
	for _, name := range []string{"renamed", "coded", "clone"} {
		wantFilled(t, s, name, 1)
	}
	if left := unclaimed(); len(left) > 0 {
		t.Errorf("status still says %q", left)
	}
}
