package disks_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// machine is a server with three disks, whose directories a test copies and puts back.
type machine struct {
	t     *testing.T
	cfg   *server.Config
	data  string
	disks []string
	api   *api.Client
	*server.Server
}

// newMachine returns a stopped machine whose volume "v" holds the byte 1.
func newMachine(t *testing.T, flags ...string) *machine {
	m := &machine{t: t, data: clienttest.Dir(t)}
	for range 3 {
		m.disks = append(m.disks, filepath.Join(clienttest.Dir(t), "disk"))
		flags = append(flags, "--disk", m.disks[len(m.disks)-1])
	}
	m.cfg = servertest.Config(t, m.data, flags...)
	m.start()
	clienttest.CreateVolume(t, m.Server, "v", "")
	m.write("v", 1)
	m.stop()
	return m
}

func (m *machine) start() {
	m.Server = servertest.Start(m.t, m.cfg, server.Options{})
	m.api = clienttest.API(m.t, m.Server)
}

func (m *machine) stop() { clienttest.Stop(m.t, m.Server) }

func (m *machine) write(name string, value byte) {
	m.t.Helper()
	dev := clienttest.OpenVolume(m.t, m.Server, name)
	defer clienttest.Release(m.Server, dev)
	clienttest.Put(m.t, dev, 0, 1<<20, value)
	clienttest.NoError(m.t, dev.Flush(m.t.Context()))
}

// keepWriting opens "v", so that its last segment stays unsealed until release. After put the machine is idle, and can be copied.
func (m *machine) keepWriting() (put func(value byte), release func()) {
	dev := clienttest.OpenVolume(m.t, m.Server, "v")
	return func(value byte) {
		clienttest.Put(m.t, dev, 0, 1<<20, value)
		clienttest.NoError(m.t, dev.Flush(m.t.Context()))
		time.Sleep(7 * time.Second) // The counters advance.
	}, func() { clienttest.Release(m.Server, dev) }
}

// rewrite starts the machine, writes to "v", and stops it.
func (m *machine) rewrite(value byte) {
	m.start()
	m.write("v", value)
	m.stop()
}

func (m *machine) read(name string) (byte, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 5*time.Second)
	defer cancel()
	dev, _, err := clienttest.OpenExport(ctx, m.Server, name)
	if err != nil {
		return 0, err
	}
	defer clienttest.Release(m.Server, dev)
	p := make([]byte, 1<<20)
	if err := dev.Read(ctx, p, 0); err != nil {
		return 0, err
	}
	if bytes.Count(p, p[:1]) != len(p) {
		m.t.Fatalf("%s holds a mixture of its writes", name)
	}
	return p[0], nil
}

// wantContents waits until a volume reads, and fails if it ever gives anything else.
func (m *machine) wantContents(name string, want byte) {
	m.t.Helper()
	clienttest.Eventually(m.t, name+" reads", func() bool {
		got, err := m.read(name)
		if err == nil && got != want {
			m.t.Fatalf("%s holds %d, want %d", name, got, want)
		}
		return err == nil
	})
}

func (m *machine) wantUnreadable(name string) {
	m.t.Helper()
	if got, err := m.read(name); err == nil {
		m.t.Fatalf("%s reads as %d", name, got)
	}
}

func (m *machine) status() *atollv1.GetStatusResponse {
	status, err := m.api.Cluster.GetStatus(m.t.Context(), &atollv1.GetStatusRequest{})
	clienttest.NoError(m.t, err)
	return status
}

func (m *machine) awaitProblem(code string) {
	m.t.Helper()
	clienttest.Eventually(m.t, "status has "+code, func() bool {
		return slices.ContainsFunc(m.status().Problems, func(p *atollv1.Problem) bool { return p.Code == code })
	})
}

func (m *machine) awaitHealthy() {
	m.t.Helper()
	clienttest.Eventually(m.t, "healthy", func() bool { return m.status().Health == "healthy" })
}

// snapshot copies directories of the stopped or idle machine, and returns a function that puts them back.
func (m *machine) snapshot(dirs ...string) (revert func()) {
	revertStore, copies := func() {}, map[string]string{}
	for _, dir := range dirs {
		if dir == m.data {
			revertStore = virtualtest.SnapshotStore(m.cfg.Data)
		}
		copies[dir] = clienttest.Dir(m.t)
		copyDir(m.t, dir, copies[dir])
	}
	return func() {
		revertStore()
		for dir, earlier := range copies {
			clienttest.NoError(m.t, os.RemoveAll(dir))
			copyDir(m.t, earlier, dir)
		}
	}
}

func copyDir(t *testing.T, from, to string) {
	clienttest.NoError(t, filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		target := filepath.Join(to, path[len(from):])
		switch {
		case err != nil:
			return err
		case e.IsDir():
			return os.MkdirAll(target, 0o700)
		case !e.Type().IsRegular():
			return nil
		}
		p, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		used := bytes.TrimRight(p, "\x00") // The copy stays sparse.
		if err := os.WriteFile(target, used, 0o600); err != nil {
			return err
		}
		return os.Truncate(target, int64(len(p)))
	}))
}

// unplug takes disks away until the returned function is called.
func (m *machine) unplug(dirs ...string) (plug func()) {
	for _, dir := range dirs {
		clienttest.NoError(m.t, os.Rename(dir, dir+".away"))
	}
	return func() {
		for _, dir := range dirs {
			clienttest.NoError(m.t, os.Rename(dir+".away", dir))
		}
	}
}

// segments returns the contents of a disk's segment files.
func (m *machine) segments(disk string) map[string]string {
	names, err := filepath.Glob(disk + "/segments/*")
	clienttest.NoError(m.t, err)
	files := map[string]string{}
	for _, name := range names {
		p, err := os.ReadFile(name)
		clienttest.NoError(m.t, err)
		files[filepath.Base(name)] = string(bytes.TrimRight(p, "\x00"))
	}
	return files
}

// wantAloneOnLastDisk checks that the last disk serves "v" without the others.
func (m *machine) wantAloneOnLastDisk(want byte) {
	m.t.Helper()
	m.stop()
	m.unplug(m.disks[:2]...)
	m.start()
	m.wantContents("v", want)
}

func revertDataDirectory(t *testing.T) {
	m := newMachine(t)
	revert := m.snapshot(m.data)
	m.start()
	m.write("v", 2)
	clienttest.CreateVolume(t, m.Server, "later", "")
	m.write("later", 3)
	m.stop()

	revert()
	m.start()
	m.wantContents("v", 2)
	m.wantContents("later", 3)
	m.awaitHealthy()
	m.write("v", 4)
	generation := m.Env().Catalog.State().Generation
	m.stop()
	m.start()
	m.wantContents("v", 4)
	clienttest.CheckMedia(t, m.Server, "v", "later")
	if now := m.Env().Catalog.State().Generation; now != generation {
		t.Errorf("a plain restart has raised the generation from %d to %d", generation, now)
	}
}

// An earlier data directory takes the newer contents and media from the disks.
func TestRevertedCatalog(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, revertDataDirectory)
}

func TestRevertedCatalogInEtcd(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	revertDataDirectory(t)
}

// An earlier copy of a disk never counts as complete, and is refilled once the others are there.
func TestRevertedDisk(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		revert := m.snapshot(m.disks[2])
		m.rewrite(2)

		revert()
		plug := m.unplug(m.disks[:2]...)
		m.start()
		m.awaitProblem("node-reverted")
		m.awaitProblem("data-unreadable")
		m.wantUnreadable("v")
		m.stop()
		m.start()
		time.Sleep(virtualtest.Limit(time.Minute, time.Second))
		m.awaitProblem("node-reverted")
		if st := m.Env().Catalog.State(); controller.CanRead(st, []atoll.NodeID{3}, 0) {
			t.Error("the reverted node counts as a replica when another is to be removed")
		}

		plug()
		m.awaitHealthy()
		m.wantAloneOnLastDisk(2)
	})
}

// A copy that was taken in the middle of a segment gives recovery no length, although it looks intact.
func TestRevertedDiskIsNoEvidence(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		m.start()
		put, release := m.keepWriting()
		put(2)
		revertTwo := m.snapshot(m.disks[:2]...)
		put(3)
		crashRest := m.snapshot(m.data, m.disks[2])
		release()
		m.stop()

		revertTwo()
		crashRest()
		plug := m.unplug(m.disks[2])
		m.start()
		time.Sleep(5 * time.Second) // The crashed server's lease ends.
		m.wantUnreadable("v")
		plug()
		clienttest.Eventually(t, "a forced recovery", func() bool {
			_, err := m.api.Volumes.RecoverVolume(t.Context(), &atollv1.RecoverVolumeRequest{Name: "v"})
			return err == nil
		})
		m.wantContents("v", 3)
		m.awaitHealthy()
	})
}

// If all disks went back, status names the command that accepts their older data.
func TestAllDisksReverted(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	m := newMachine(t)
	revert := m.snapshot(m.disks...)
	m.rewrite(2)

	revert()
	m.start()
	m.awaitProblem("data-reverted")
	m.wantUnreadable("v")
	m.stop()

	clienttest.Succeeds(t)(member.Recover(t.Context(), member.Recovery{Data: m.data}))
	m.start()
	m.wantContents("v", 1)
	m.awaitHealthy()
	m.write("v", 3)
	clienttest.CheckMedia(t, m.Server, "v")
}

// One disk that is newer than all the rest brings its data back, and the others are refilled.
func TestRevertedMajority(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		revert := m.snapshot(m.data, m.disks[1], m.disks[2])
		m.rewrite(2)
		m.rewrite(3)

		revert()
		m.start()
		m.wantContents("v", 3)
		clienttest.Eventually(t, "the last disk is refilled", func() bool {
			return len(m.segments(m.disks[2])) >= len(m.segments(m.disks[0])) && m.status().Health == "healthy"
		})
		m.wantAloneOnLastDisk(3)
	})
}

// The older disks of a majority give no short answer if the newer disk is gone before a medium is opened.
func TestRevertedMajorityLosesNewerDisk(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		m.start()
		put, release := m.keepWriting()
		put(2)
		revert := m.snapshot(m.data, m.disks[1], m.disks[2])
		put(3)
		crash := m.snapshot(m.disks[0])
		release()
		m.stop()

		revert()
		crash()
		m.start()
		clienttest.Eventually(t, "the reconciliation", func() bool { return m.Env().Catalog.State().Recovery != nil })
		m.stop()
		m.unplug(m.disks[0])
		m.start()
		m.wantContents("v", 3)
	})
}

// Repair does not replace the last current member of a copyset from the replicas of a reverted one.
func TestRepairWaitsForCurrentMember(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t, "--repair-after", "2s")
		revert := m.snapshot(m.disks[2])
		m.rewrite(2)

		revert()
		plug := m.unplug(m.disks[:2]...)
		m.start()
		for range 2 {
			clienttest.Succeeds(t)(m.api.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{Path: clienttest.Dir(t)}))
		}
		time.Sleep(virtualtest.Limit(3*time.Minute, 10*time.Second))
		plug()
		m.wantContents("v", 2)
		m.awaitHealthy()
		clienttest.CheckMedia(t, m.Server, "v")
	})
}

// A newer disk that arrives after the cluster has gone on without it is refused and left as it is.
func TestDivergedDisk(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		revert := m.snapshot(m.data, m.disks[0], m.disks[1])
		m.rewrite(2)
		newer := m.segments(m.disks[2])

		revert()
		plug := m.unplug(m.disks[2])
		m.start()
		m.write("v", 3)
		plug()
		m.awaitProblem("disk-diverged")
		m.stop()
		m.start()
		m.awaitProblem("disk-diverged")
		m.wantContents("v", 3)
		if !maps.Equal(m.segments(m.disks[2]), newer) {
			t.Error("the newer disk has changed")
		}
	})
}

// The newer disk may arrive late, as long as no medium was opened without it.
func TestNewerDiskArrivesLate(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		revert := m.snapshot(m.data, m.disks[0], m.disks[1])
		m.rewrite(2)

		revert()
		plug := m.unplug(m.disks[2])
		m.start()
		time.Sleep(virtualtest.Limit(time.Minute, time.Second))
		plug()
		clienttest.Eventually(t, "the revert is noticed", func() bool { return m.Env().Catalog.State().Generation > 0 })
		m.wantContents("v", 2)
		m.awaitHealthy()
	})
}

// The scrub finds replicas that are absent, although no counter shows it.
func TestScrubFindsAbsentReplicas(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t, "--scrub-every", "5s")
		revert := m.snapshot(m.disks[2])
		m.rewrite(2)
		counter := filepath.Join(m.disks[2], "counter")
		current, err := os.ReadFile(counter)
		clienttest.NoError(t, err)

		revert()
		clienttest.NoError(t, os.WriteFile(counter, current, 0o600))
		names := func(disk string) string { return fmt.Sprint(slices.Sorted(maps.Keys(m.segments(disk)))) }
		want := m.segments(m.disks[0])
		if names(m.disks[0]) == names(m.disks[2]) {
			t.Fatal("the disk lacks nothing")
		}
		m.start()
		clienttest.Eventually(t, "the replicas are created", func() bool {
			got := m.segments(m.disks[2])
			return !slices.ContainsFunc(slices.Collect(maps.Keys(want)), func(name string) bool { return got[name] != want[name] })
		})
		m.awaitHealthy()
		m.wantAloneOnLastDisk(2)
	})
}

// A reverted server cannot end the session of its last run, so its disks wait for that lease.
func TestDiskAwaitsFormerLease(t *testing.T) {
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("it looks at the time before a lease ends")
	}
	virtualtest.Run(t, func(t *testing.T) {
		m := newMachine(t)
		m.start()
		crash := m.snapshot(append(m.disks, m.data)...)
		m.stop()

		crash()
		clienttest.NoError(t, os.Remove(filepath.Join(m.data, member.SessionFile)))
		m.start()
		m.awaitProblem("disk-missing")
		for _, p := range m.status().Problems {
			if p.Code == "disk-missing" && (!strings.Contains(p.Fix, "by itself") || strings.Contains(p.Fix, "replace")) {
				t.Errorf("%s; %s", p.Text, p.Fix)
			}
		}
		m.awaitHealthy()
		m.wantContents("v", 1)
	})
}
