package server

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// statusOf asks a server for the status as root does.
func statusOf(t *testing.T, s *Server) *atollv1.GetStatusResponse {
	t.Helper()
	c := client(t, s)
	defer c.Close()
	r, err := c.Cluster.GetStatus(t.Context(), &atollv1.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func hasProblem(st *atollv1.GetStatusResponse, code string) bool {
	return slices.ContainsFunc(st.Problems, func(p *atollv1.Problem) bool { return p.Code == code })
}

func awaitHealthy(t *testing.T, s *Server) {
	t.Helper()
	var last *atollv1.GetStatusResponse
	defer func() {
		if t.Failed() {
			t.Log(last.GetProblems())
		}
	}()
	eventually(t, "healthy", func() bool { last = statusOf(t, s); return last.Health == "healthy" })
}

// healthzOf requests /healthz without a login.
func healthzOf(t *testing.T, s *Server, query string) (int, string) {
	t.Helper()
	resp, err := dialAPI(t, s.APIAddr(), "").Get(t.Context(), "/healthz"+query)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// joinHost starts a server with one disk on a host of its own.
func joinHost(t *testing.T, first *Server, host, roles string) *Server {
	return start(t, testConfig(t, testDir(t), "--host", host, "--roles", roles, "--disk", testDir(t), "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
}

// writeAndClose fills a volume and closes it.
func writeAndClose(t *testing.T, s *Server, name string) catalog.Medium {
	t.Helper()
	dev := open(t, s, name)
	fill(t, dev, 16, true)
	export.Release(dev)
	rec, err := s.cat.MediumByName(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "closed", func() bool { return s.volumes.CloseID(t.Context(), rec.ID) })
	return rec
}

// Media that were made on one node are on three hosts by the time status says healthy, open
// or closed, and also beside a medium that is meant to keep one replica.
func TestReplicasRiseWithNodes(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	for name, lone := range map[string]bool{"all": false, "beside a chosen one": true} {
		t.Run(name, func(t *testing.T) {
			if lone {
				tiertest.Extended(t)
			}
			t.Parallel()
			virtualtest.Run(t, func(t *testing.T) { testReplicasRise(t, lone) })
		})
	}
}

func testReplicasRise(t *testing.T, lone bool) {
	first := start(t, testConfig(t, testDir(t), "--host", "a", "--disk", testDir(t)), Options{})
	create(t, first, "closed", "writethrough")
	create(t, first, "open", "writethrough")
	writeAndClose(t, first, "closed")
	dev := open(t, first, "open")
	fill(t, dev, 8, true)
	if lone {
		if _, err := first.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "lone", SizeBytes: 64 << 20, Replicas: 1}); err != nil {
			t.Fatal(err)
		}
	}
	second := joinHost(t, first, "b", "node,gateway")
	joinHost(t, first, "c", "node")
	fill(t, dev, 16, true)
	awaitHealthy(t, first)
	if st := statusOf(t, first); st.RawReservedBytes == 0 || st.UsableFreeBytes > (st.RawTotalBytes-st.RawUsedBytes-st.RawReservedBytes)/3 {
		t.Errorf("reserved space counts as usable: %v", st)
	}

	var list []*atollv1.Volume
	eventually(t, "the primary answers in time with its figures", func() bool {
		page, _ := second.control.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{Limit: 10})
		list = page.GetVolumes()
		return slices.ContainsFunc(list, func(v *atollv1.Volume) bool { return v.Name == "open" && v.MappedBytes != nil })
	})
	for _, v := range list {
		if want := map[bool]int32{true: 1, false: 3}[v.Name == "lone"]; v.Replicas != want {
			t.Errorf("%s has %d replicas, want %d", v.Name, v.Replicas, want)
		}
		if v.Name == "open" && v.GetMappedBytes() != 16<<16 {
			t.Errorf("another server lists %d bytes in the open volume", v.GetMappedBytes())
		}
	}
	moveDir(t, first.cfg.Disks[0], filepath.Join(testDir(t), "gone"))
	eventually(t, "node 1 is down", func() bool { return !nodeIsUp(first, 1) })
	export.Release(dev)
	for _, name := range []string{"closed", "open"} {
		rec, err := first.cat.MediumByName(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, "the leader, which opens media to repair them, has let go", func() bool {
			if !first.volumes.CloseID(t.Context(), rec.ID) {
				return false
			}
			dev, _, err = openExport(t.Context(), second, name) // This server has nothing in its cache.
			return !errors.Is(err, atoll.ErrBusy)
		})
		if err != nil {
			t.Fatal(err)
		}
		verify(t, dev, 16)
		export.Release(dev)
	}
	mustStop(t, second) // The server stops while it still has nodes to close its media on.
}

// A medium that is closed while a node is away gets its missing replica when the node is
// back, and the cluster is not healthy before.
func TestClosedMediumIsCompleted(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testClosedMediumIsCompleted)
}

func testClosedMediumIsCompleted(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{Faults: true})
	create(t, s, "v", "writethrough")
	dev := open(t, s, "v")
	fill(t, dev, 4, true)
	rec, err := s.cat.MediumByName(t.Context(), "v")
	if err != nil {
		t.Fatal(err)
	}
	inject := func(fault string) {
		if _, err := s.disks.Inject(t.Context(), 3, fault, 0); err != nil {
			t.Fatal(err)
		}
	}
	inject("kill")
	export.Release(dev)
	eventually(t, "closed", func() bool { return s.volumes.CloseID(t.Context(), rec.ID) })
	if st := statusOf(t, s); !hasProblem(st, "medium-incomplete") {
		t.Errorf("problems: %v", st.Problems)
	}
	inject("revive")
	awaitHealthy(t, s)
	copies, err := s.nodes.List(t.Context(), rec.ID)
	if err != nil {
		t.Fatal(err)
	}
	sealed := map[atoll.SegmentID]int{}
	for _, c := range copies {
		if c.Sealed {
			sealed[c.Seg]++
		}
	}
	for seg, n := range sealed {
		if n != 3 {
			t.Errorf("segment %v has %d sealed replicas", seg, n)
		}
	}
}

// spoil overwrites, on the given disks, a block that fill wrote.
func spoil(t *testing.T, s *Server, nodes ...atoll.NodeID) {
	t.Helper()
	piece := strings.Repeat("\x05", atoll.BlockSize)
	for _, id := range nodes {
		files, _ := filepath.Glob(filepath.Join(s.cfg.disks()[id-1], "segments", "*"))
		for _, name := range files {
			text, err := os.ReadFile(name)
			at := strings.Index(string(text), piece)
			if err != nil || at < 0 {
				continue
			}
			f, err := os.OpenFile(name, os.O_WRONLY|os.O_SYNC, 0)
			if err == nil {
				_, err = f.WriteAt([]byte("rot"), int64(at+100))
				f.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Damage that a check finds is reported everywhere, also after a restart, until the medium is deleted.
func TestDamageIsShown(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDamageIsShown)
}

func testDamageIsShown(t *testing.T) {
	cfg := testConfig(t, testDir(t), "--trash-keep", "0")
	s := start(t, cfg, Options{})
	create(t, s, "secret", "writethrough")
	writeAndClose(t, s, "secret")
	check := func() *atollv1.GetStatusResponse {
		if _, err := s.control.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "secret", ReadAll: true}); err != nil {
			t.Fatal(err)
		}
		return statusOf(t, s)
	}
	spoil(t, s, 1)
	if st := check(); !hasProblem(st, "medium-repaired") || st.Health == "critical" {
		t.Errorf("after a repair: %v", st.Problems)
	}
	spoil(t, s, 1, 2, 3)
	if st := check(); !hasProblem(st, "medium-damaged") || st.Health != "critical" {
		t.Errorf("after a loss: %v", st.Problems)
	}
	eventually(t, "an event reports it", func() bool {
		events, _, _ := s.cat.Events(t.Context(), "")
		return slices.ContainsFunc(events, func(e catalog.Event) bool { return e.Level == "error" && e.Object == "secret" })
	})
	for _, k := range s.disks.List() { // This schedules a single scrub, at the next start.
		if err := k.Node.SetScrubMark(node.ScrubMark{Whole: time.Now().AddDate(0, -1, 0)}); err != nil {
			t.Fatal(err)
		}
	}
	mustStop(t, s)

	s = start(t, cfg, Options{})
	eventually(t, "the scrub finds it, too", func() bool { return hasProblem(statusOf(t, s), "scrub-damage") })
	doctor, err := client(t, s).Cluster.Diagnose(t.Context(), &atollv1.DiagnoseRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if text := doctor.String(); !strings.Contains(text, "atoll verify secret") || !strings.Contains(text, cfg.disks()[2]+":") {
		t.Errorf("doctor lacks the fix or a disk: %s", text)
	}
	if code, text := healthzOf(t, s, ""); code != 200 || !strings.HasPrefix(text, "critical\nmedium-damaged: ") || strings.Contains(text, "secret") {
		t.Errorf("/healthz: %d %q", code, text)
	}
	if code, _ := healthzOf(t, s, "?strict"); code != 503 {
		t.Errorf("/healthz?strict: %d", code)
	}
	if text := get(t, s, "/metrics"); !strings.Contains(text, `atoll_problems{code="medium-damaged",severity="critical"} 1`) {
		t.Error("metrics do not show it")
	}
	if _, err := client(t, s).Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "secret", Now: true}); err != nil {
		t.Fatal(err)
	}
	awaitHealthy(t, s)
}

// A server without a quorum says so instead of timing out.
func TestStatusWithoutQuorum(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t), "--host", "a"), Options{})
	second := joinHost(t, first, "b", "gateway")
	mustStop(t, first)
	st := statusOf(t, second)
	if !st.Stale || st.Health != "critical" || st.Problems[0].Code != "catalog-no-quorum" {
		t.Errorf("status: %v", st)
	}
	diagnosis, err := second.control.Cluster.Diagnose(t.Context(), nil)
	found := diagnosis.GetFindings()
	if err != nil || len(found) < 2 || found[1].Level != "fail" || !strings.Contains(found[1].Fix, "start the controllers") {
		t.Errorf("doctor: %v, %v", found, err)
	}
	if code, text := healthzOf(t, second, ""); code != 503 || !strings.Contains(text, "no quorum") {
		t.Errorf("/healthz: %d %q", code, text)
	}
}
