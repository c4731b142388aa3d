package server

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A server keeps everything through a clean stop and a new start.
func TestServerRestart(t *testing.T) {
	dir := testDir(t)
	s := start(t, testConfig(t, dir), Options{})
	create(t, s, "disk1", "writeback")
	dev := open(t, s, "disk1")
	fill(t, dev, 40, false)
	export.Release(dev)
	cluster := s.cluster.ID
	if text := get(t, s, "/healthz"); !strings.Contains(text, "ok") {
		t.Errorf("healthz says %q", text)
	}
	mustStop(t, s)
	if err := s.Stop(); err != nil {
		t.Errorf("second stop: %v", err)
	}

	s = start(t, testConfig(t, dir), Options{})
	if s.cluster.ID != cluster {
		t.Errorf("cluster is %v, was %v", s.cluster.ID, cluster)
	}
	dev = open(t, s, "disk1")
	verify(t, dev, 40)
	export.Release(dev)
	if n := len(s.cat.State().Nodes); n != 3 {
		t.Errorf("%d nodes", n)
	}
	mustStop(t, s)
}

// What a start refuses, with a message that names the remedy, and leaves
// nothing running.
func TestServerRefusals(t *testing.T) {
	dir := testDir(t)
	cfg := testConfig(t, dir)
	s := start(t, cfg, Options{})
	try := func(cfg *Config) error {
		other, err := Start(t.Context(), cfg, Options{Log: testLog(t)})
		if err == nil {
			mustStop(t, other)
		}
		return err
	}
	if err := try(testConfig(t, dir)); !errors.Is(err, atoll.ErrBusy) || !strings.Contains(api.Hint(err), "--data") {
		t.Errorf("locked directory: %v (%s)", err, api.Hint(err))
	}
	if err := try(testConfig(t, testDir(t), "--listen", cfg.Listen)); err == nil || !strings.Contains(api.Hint(err), "--listen") {
		t.Errorf("port in use: %v (%s)", err, api.Hint(err))
	}
	if err := try(testConfig(t, testDir(t), "--disk", filepath.Join(dir, "disks", "1"))); !errors.Is(err, atoll.ErrIdentity) && !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("disk of a running server: %v", err)
	}
	if err := try(testConfig(t, testDir(t), "--roles", "node")); !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(api.Hint(err), "--join") {
		t.Errorf("nothing to join: %v (%s)", err, api.Hint(err))
	}
	mustStop(t, s)
	if err := try(testConfig(t, testDir(t), "--disk", filepath.Join(dir, "disks", "1"))); !errors.Is(err, atoll.ErrIdentity) {
		t.Errorf("disk of another cluster: %v", err)
	}
	path := filepath.Join(dir, member.RecordFile)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	newer := strings.Replace(string(text), `"version": 1`, `"version": 2`, 1)
	if err := os.WriteFile(path, []byte(newer), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := try(testConfig(t, dir)); !errors.Is(err, atoll.ErrVersion) || !strings.Contains(err.Error(), "newer") {
		t.Errorf("newer format: %v", err)
	}
}

// takeAway ends a server's session and has another process own a medium for a moment. It returns once the server
// knows that. Until then a call can still get the old handle, and fail with ErrFenced.
func takeAway(t *testing.T, s *Server, name string) {
	t.Helper()
	ctx := t.Context()
	rec, err := s.cat.MediumByName(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	old, held := s.session(), s.volumes.Lookup(rec.ID)
	other, err := s.cat.OpenSession(ctx, catalog.Process{Host: "other"})
	if err == nil {
		err = s.cat.EndSession(ctx, old.ID())
	}
	if err == nil {
		_, err = s.cat.Acquire(ctx, rec.ID, other)
	}
	if err == nil {
		err = other.Close(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "another session", func() bool { return s.session() != old && s.session().Valid() })
	eventually(t, "the loss is noticed", func() bool { return held == nil || !held.Medium().Valid() })
}

// Volumes are shared by their users, closed when idle, go on when the session was lost
// and nobody took them over, and are opened anew when somebody did.
func TestVolumesShareCloseReopen(t *testing.T) {
	virtualtest.Run(t, testVolumesShareCloseReopen)
}

func testVolumesShareCloseReopen(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	create(t, s, "disk1", "writethrough")
	one, two := open(t, s, "disk1"), open(t, s, "disk1")
	if one != two {
		t.Error("two users have two devices")
	}
	unnamed := clienttest.DialNBD(t, s, "")
	if unnamed.Size() != one.Size() {
		t.Errorf("the empty name is not the only volume: %d bytes", unnamed.Size())
	}
	want(t, unnamed.Close(), nil)
	eventually(t, "the client has left", func() bool { return len(s.exports.Connections()) == 0 })
	fill(t, one, 4, false)
	o := s.volumes.Handles()[0]
	export.Release(one)
	if o.CloseIdle(0) {
		t.Error("closed while in use")
	}
	export.Release(two)
	if o.CloseIdle(time.Hour) || !o.CloseIdle(0) || len(s.volumes.Handles()) != 0 {
		t.Error("not closed when idle")
	}

	dev := open(t, s, "disk1")
	verify(t, dev, 4)
	old := s.session()
	if err := s.cat.EndSession(t.Context(), old.ID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "another session", func() bool { return s.session() != old && s.session().Valid() })
	verify(t, dev, 4)
	fill(t, dev, 4, false)
	if again := open(t, s, "disk1"); again != dev {
		t.Error("opened anew although nobody took it over")
	} else {
		export.Release(again)
	}
	takeAway(t, s, "disk1")
	export.Release(dev)
	eventually(t, "serving again", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		again, _, err := openExport(ctx, s, "disk1")
		if err != nil {
			return false
		}
		defer export.Release(again)
		p := make([]byte, 4096)
		return again != dev && again.Read(ctx, p, 0) == nil && p[0] == 1
	})
	eventually(t, "the takeover is noted", func() bool {
		list, _, err := s.cat.Events(t.Context(), "")
		return err == nil && slices.ContainsFunc(list, func(e catalog.Event) bool { return e.Kind == "medium" && e.Object == "disk1" })
	})
	eventually(t, "nodes up again", func() bool {
		up := 0
		for _, n := range s.cat.State().Nodes {
			if n.Up {
				up++
			}
		}
		return up == 3
	})
}

// A volume that is opened again while it is being closed is not taken from under
// the one that closes: what that holds in memory would be lost.
func TestVolumesReopenWhileClosing(t *testing.T) {
	virtualtest.Run(t, testVolumesReopenWhileClosing)
}

func testVolumesReopenWhileClosing(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	create(t, s, "disk1", "writeback")
	for round := range 10 {
		dev := open(t, s, "disk1")
		put(t, dev, int64(round)<<12, 4096, byte(round+1))
		o := s.volumes.Handles()[0]
		export.Release(dev)
		var wg sync.WaitGroup
		wg.Go(func() {
			if !o.CloseIdle(0) {
				t.Log("opened before it was closed")
			}
		})
		if round%2 == 0 {
			eventually(t, "closing", func() bool { return !s.volumes.Has(o.ID()) })
		}
		dev = open(t, s, "disk1")
		for n := range round + 1 {
			if got := at(t, dev, int64(n)<<12); got != byte(n+1) {
				t.Errorf("round %d: block %d is %d", round, n, got)
			}
		}
		wg.Wait()
		export.Release(dev)
	}
}

// What the API refuses about volumes.
func TestVolumeRefusals(t *testing.T) {
	virtualtest.Run(t, testVolumeRefusals)
}

func testVolumeRefusals(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b := s.control
	create(t, s, "disk1", "")
	for _, w := range []struct {
		r    *atollv1.CreateVolumeRequest
		kind error
	}{
		{&atollv1.CreateVolumeRequest{Name: "disk1", SizeBytes: 1 << 20}, atoll.ErrExist},
		{&atollv1.CreateVolumeRequest{Name: "a@b", SizeBytes: 1 << 20}, atoll.ErrInvalid},
		{&atollv1.CreateVolumeRequest{Name: "", SizeBytes: 1 << 20}, atoll.ErrInvalid},
		{&atollv1.CreateVolumeRequest{Name: "x", SizeBytes: 0}, atoll.ErrInvalid},
		{&atollv1.CreateVolumeRequest{Name: "x", SizeBytes: 5000}, atoll.ErrInvalid},
		{&atollv1.CreateVolumeRequest{Name: "x", SizeBytes: 65 << 40}, nil},
		{&atollv1.CreateVolumeRequest{Name: "x", SizeBytes: 1 << 20, Replicas: 4}, atoll.ErrInvalid},
		{&atollv1.CreateVolumeRequest{Name: "x", SizeBytes: 1 << 20, Cache: "fast"}, atoll.ErrInvalid},
	} {
		_, err := b.Volumes.CreateVolume(t.Context(), w.r)
		if err == nil || w.kind != nil && !errors.Is(err, w.kind) {
			t.Errorf("create %v: %v", w.r, err)
		}
	}
	if _, err := b.Volumes.ResizeVolume(t.Context(), &atollv1.ResizeVolumeRequest{Name: "disk1", SizeBytes: 4096}); !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(api.Hint(err), "--shrink") {
		t.Errorf("shrink: %v", err)
	}
	if v, err := b.Volumes.ResizeVolume(t.Context(), &atollv1.ResizeVolumeRequest{Name: "disk1", SizeBytes: 128 << 20}); err != nil || v.SizeBytes != 128<<20 {
		t.Errorf("grow: %v %v", v, err)
	}
	if _, err := b.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "disk2", DryRun: false}); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("delete another: %v", err)
	}
	dev := open(t, s, "disk1")
	if _, err := b.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "disk1", DryRun: false}); !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("delete while in use: %v", err)
	}
	export.Release(dev)
	if _, err := b.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "disk1", DryRun: true}); err != nil {
		t.Errorf("dry run: %v", err)
	}
	if _, err := b.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "disk1", DryRun: false}); err != nil {
		t.Errorf("delete: %v", err)
	}
	if _, err := b.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "disk1"}); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("after delete: %v", err)
	}
}

// The addresses of a volume are quoted as URLs must be.
func TestVolumeURLs(t *testing.T) {
	virtualtest.Run(t, testVolumeURLs)
}

func testVolumeURLs(t *testing.T) {
	dir := filepath.Join(testDir(t), "a b&c")
	s := start(t, testConfig(t, dir, "--nbd", "127.0.0.1:0"), Options{})
	defer mustStop(t, s)
	create(t, s, "disk1", "")
	v, err := s.control.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "disk1", Open: true})
	if err != nil {
		t.Fatal(err)
	}
	if len(v.Urls) != 2 || strings.ContainsAny(v.Urls[0], " ") || strings.Count(v.Urls[0], "&") != 0 || !strings.HasPrefix(v.Urls[1], "nbd://127.0.0.1:") {
		t.Errorf("urls are %q", v.Urls)
	}
	if v.ServedBy == "" || !v.Open {
		t.Errorf("not open: %v", v)
	}
}

// Damage is repaired by a check that reads, told by one that does not, and
// found by neither afterwards.
func TestCheckRepairs(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testCheckRepairs)
}

func testCheckRepairs(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{Demo: true})
	defer mustStop(t, s)
	b := s.control
	create(t, s, "disk1", "writethrough")
	dev := open(t, s, "disk1")
	fill(t, dev, 200, false)
	export.Release(dev)
	if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: 2, Fault: "corrupt"}); err != nil {
		t.Fatal(err)
	}
	first, err := b.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "disk1", ReadAll: true})
	if err != nil || first.DamagedBytes == 0 || first.RepairedBytes != first.DamagedBytes || len(first.Problems)+len(first.Unchecked) > 0 {
		t.Fatalf("first: %v %v", first, err)
	}
	if first.CheckedBytes < 3*200<<16 || first.BytesRead < 200<<16 || first.Blocks != 200*16 {
		t.Errorf("not all was read: %v", first)
	}
	for _, read := range []bool{false, true} {
		again, err := b.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "disk1", ReadAll: read})
		if err != nil || again.DamagedBytes != 0 || len(again.Problems)+len(again.Unchecked) > 0 {
			t.Errorf("again: %v %v", again, err)
		}
	}
	for id := range 3 {
		if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(id + 1), Fault: "corrupt"}); err != nil {
			t.Fatal(err)
		}
	}
	lost, err := b.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "disk1", ReadAll: true}) // the same blocks of all copies
	if err != nil || len(lost.Problems) == 0 || lost.RepairedBytes >= lost.DamagedBytes {
		t.Errorf("with all copies damaged: %v %v", lost, err)
	}
	if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: 3, Fault: "kill"}); err != nil {
		t.Fatal(err)
	}
	down, err := b.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "disk1", ReadAll: true})
	if err != nil || len(down.Unchecked) == 0 {
		t.Errorf("with a node down: %v %v", down, err)
	}
}

// A listener of the API's port tells TLS and plain connections apart; the
// members' port takes neither from strangers.
func TestListeners(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	plain := dialAPI(t, "http://"+s.APIAddr(), s.home.Token)
	if _, err := plain.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{}); err != nil {
		t.Errorf("plain: %v", err)
	}
	secure := dialAPI(t, "https://"+s.APIAddr(), s.home.Token)
	if _, err := secure.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{}); err != nil {
		t.Errorf("TLS: %v", err)
	}
	for _, credential := range []string{"", "atoll1:" + s.home.Identity.Member().CAHash() + ":00"} {
		c := dialAPI(t, "http://"+s.APIAddr(), credential)
		if _, err := c.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{}); !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("with credential %q: %v", credential, err)
		}
	}
	wrong := dialAPI(t, "https://"+s.APIAddr(), "atoll1:"+strings.Repeat("0", 64)+":00")
	if _, err := wrong.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{}); err == nil {
		t.Error("a server of another authority was believed")
	}
	// A silent connection must not keep others out.
	silent, err := net.Dial("tcp", s.APIAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	if _, err := plain.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{}); err != nil {
		t.Errorf("beside a silent connection: %v", err)
	}
	refusesStrangers(t, s.members.Addr(), listen.ProtoWire)
	refusesStrangers(t, s.members.Addr(), listen.ProtoEtcd)
}

// The record of a data directory reads back, and damage to it is told.
func TestHomeDamage(t *testing.T) {
	dir := testDir(t)
	s := start(t, testConfig(t, dir), Options{})
	mustStop(t, s)
	path := filepath.Join(dir, member.RecordFile)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var rec member.Record
	if err := json.Unmarshal(text, &rec); err != nil || rec.Version != member.RecordVersion || rec.Cluster.IsZero() {
		t.Errorf("record %s: %v", text, err)
	}
	if err := os.WriteFile(path, text[:len(text)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Start(t.Context(), testConfig(t, dir), Options{Log: testLog(t)}); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("damaged record: %v", err)
	}
}
