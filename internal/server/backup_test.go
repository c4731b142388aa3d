package server

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The only controller is lost with its directory; the storage nodes, on another server,
// are left. A backup that is older than most of what is there brings everything back:
// volumes with what was written after it, one that was made after it and one that grew,
// versions, users; and nothing that was written since is lost when writing goes on.
func TestRestoreStaleBackup(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	cfg := testConfig(t, testDir(t), "--roles", "controller,gateway")
	first := start(t, cfg, Options{})
	disks := testDir(t)
	var flags []string
	for _, d := range []string{"a", "b", "c"} {
		flags = append(flags, "--disk", filepath.Join(disks, d))
	}
	nodes := start(t, testConfig(t, testDir(t), append(flags, "--roles", "node,gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0))...), Options{})
	ctx, b := t.Context(), nodes.control
	for _, name := range []string{"old", "grown", "idle"} {
		create(t, nodes, name, "writethrough")
	}
	write := func(name string, n int) {
		t.Helper()
		dev := open(t, nodes, name)
		fill(t, dev, n, true)
		export.Release(dev)
	}
	write("old", 2)
	write("grown", 2)
	var file bytes.Buffer
	if err := nodes.membership.WriteBackup(ctx, &file); err != nil { // through the controller
		t.Fatal(err)
	}

	write("old", 20)
	if _, err := b.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: "grown", SizeBytes: 128 << 20}); err != nil {
		t.Fatal(err)
	}
	write("grown", 30)
	create(t, nodes, "new", "writeback")
	write("new", 10)
	if _, err := b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"old"}}); err != nil {
		t.Fatal(err)
	}
	dev := open(t, nodes, "new") // stays open: its log is unsealed when the catalog goes
	eventually(t, "the log says whose it is", func() bool {
		rec, err := nodes.cat.MediumByName(ctx, "new")
		if err != nil {
			t.Fatal(err)
		}
		copies, err := nodes.nodes.List(ctx, rec.ID)
		if err != nil {
			return false
		}
		f, err := medium.Find(ctx, nodes.nodes, rec.ID, 0, copies)
		return err == nil && f.Record != nil
	})
	_ = first.Stop()

	again := testConfig(t, testDir(t), "--roles", "controller,gateway")
	again.Listen = cfg.Listen
	o := Options{Log: testLog(t), Version: "test"}
	if _, err := Restore(ctx, again, o, strings.NewReader("ATMB")); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a file that is none: %v", err)
	}
	damaged := bytes.Clone(file.Bytes())
	damaged[len(damaged)/2] ^= 1
	if _, err := Restore(ctx, again, o, bytes.NewReader(damaged)); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("a damaged file: %v", err)
	}
	text, err := Restore(ctx, again, o, &file)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(text)
	if _, err := Restore(ctx, again, o, &file); err == nil {
		t.Error("restored over a cluster's data")
	}
	second := start(t, again, Options{})
	defer mustStop(t, second)
	eventually(t, "compared with the nodes", func() bool {
		st := second.cat.State()
		return len(st.Nodes) == 3 && st.Restored == nil
	})
	export.Release(dev)
	for name, n := range map[string]int{"old": 20, "grown": 30, "new": 10} {
		eventually(t, name+" opens", func() bool {
			dev, _, err := openExport(ctx, second, name)
			if err != nil {
				t.Log(err)
				return false
			}
			verify(t, dev, n)
			fill(t, dev, n, true)
			export.Release(dev)
			return true
		})
		r, err := second.control.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Name: name, ReadAll: true})
		if err != nil || len(r.Problems) > 0 {
			t.Errorf("%s: %v %v", name, r, err)
		}
	}
	vol, err := second.control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "grown", Open: true})
	if err != nil || vol.SizeBytes != 128<<20 {
		t.Errorf("grown: %v %v", vol, err)
	}
	if r, err := second.control.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "old"}); err != nil || len(r.Versions) != 1 {
		t.Errorf("versions of old: %v %v", r, err)
	}
	if _, err := second.control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "idle", Open: true}); err != nil {
		t.Errorf("one that nobody wrote to: %v", err)
	}
	mustStop(t, nodes)
}

// An external etcd lost its data. The server refuses to begin a new cluster in the empty
// one; filled from an old backup, that has all volumes with all that was written.
func TestRestoreExternalEtcd(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, socket := t.Context(), testDir(t)+"/etcd.sock"
	etcd := func() *kv.EtcdServer {
		t.Helper()
		e, err := kv.StartEtcd(ctx, kv.EtcdOptions{Dir: testDir(t) + "/etcd", Name: "one", ClientSocket: socket, Log: testLog(t)})
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	lost := etcd()
	cfg, o := testConfig(t, testDir(t), "--etcd", "unix://"+socket), Options{Log: testLog(t), Version: "test"}
	s := start(t, cfg, Options{})
	write := func(name string, n int) {
		t.Helper()
		dev := open(t, s, name)
		fill(t, dev, n, true)
		export.Release(dev)
	}
	create(t, s, "old", "writethrough")
	write("old", 2)
	var file bytes.Buffer
	if err := s.membership.WriteBackup(ctx, &file); err != nil {
		t.Fatal(err)
	}
	write("old", 20)
	create(t, s, "new", "writethrough")
	write("new", 10)
	mustStop(t, s)
	if err := lost.Close(); err != nil {
		t.Fatal(err)
	}

	fresh := etcd()
	defer fresh.Close()
	if _, err := Start(ctx, cfg, o); !errors.Is(err, atoll.ErrNotExist) {
		t.Fatalf("start on an empty catalog: %v", err)
	}
	copied := bytes.NewReader(file.Bytes())
	text, err := Refill(ctx, cfg, o.Log, copied)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(text)
	if _, err := Refill(ctx, cfg, o.Log, &file); !errors.Is(err, atoll.ErrExist) {
		t.Errorf("filled twice: %v", err)
	}
	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	eventually(t, "compared with the nodes", func() bool { return s.cat.State().Restored == nil })
	for name, n := range map[string]int{"old": 20, "new": 10} {
		dev := open(t, s, name)
		verify(t, dev, n)
		fill(t, dev, n, true)
		export.Release(dev)
	}
}
