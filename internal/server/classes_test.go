package server

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// classCluster is a server whose nodes have the classes fast and slow.
type classCluster struct {
	*Server
	t   *testing.T
	dir string
}

// newClassCluster starts a server with so many fast nodes, followed by so many slow ones.
func newClassCluster(t *testing.T, fast, slow int, args ...string) *classCluster {
	dir := testDir(t)
	args = append([]string{"--disk-limit", "256M", "--repair-after", "1s"}, args...)
	for i := range fast + slow {
		args = append(args, "--disk", fmt.Sprintf("%s/disk%d", dir, i+1))
	}
	c := &classCluster{start(t, testConfig(t, dir, args...), Options{Faults: true}), t, dir}
	for id := 1; id <= fast+slow; id++ {
		c.label(id, map[bool]string{true: "fast", false: "slow"}[id <= fast])
	}
	return c
}

func (c *classCluster) label(id int, class string) {
	c.t.Helper()
	_, err := c.control.Cluster.SetNode(c.t.Context(), &atollv1.SetNodeRequest{Id: uint32(id), DiskClass: &class})
	noError(c.t, err)
}

// fill creates a volume and writes so many MiB to it durably.
func (c *classCluster) fill(r *atollv1.CreateVolumeRequest, mib int) {
	c.t.Helper()
	r.SizeBytes = 1 << 30
	_, err := c.control.Volumes.CreateVolume(c.t.Context(), r)
	noError(c.t, err)
	c.write(r.Name, mib, 1)
}

func (c *classCluster) write(name string, mib int, seed uint64) {
	c.t.Helper()
	dev := open(c.t, c.Server, name)
	defer export.Release(dev)
	noise(c.t, dev, mib, seed)
	noError(c.t, dev.Flush(c.t.Context()))
}

// check reads a volume back from the disks, and has all its replicas and shards verified.
func (c *classCluster) check(name string, mib int, seed uint64) {
	c.t.Helper()
	c.close(name)
	cache := c.volumes.VolumeOptions(c.record(name).ID).Cache
	cache.Resize(0)
	cache.Resize(16 << 20)
	dev := open(c.t, c.Server, name)
	defer export.Release(dev)
	same(c.t, dev, mib, seed)
	if r, err := c.control.Volumes.CheckVolume(c.t.Context(), &atollv1.CheckVolumeRequest{Name: name, ReadAll: true}); err != nil || len(r.Problems) > 0 {
		c.t.Fatalf("check of %s: %v, %v", name, r, err)
	}
}

func (c *classCluster) record(name string) catalog.Medium {
	c.t.Helper()
	rec, err := naming.Find(c.t.Context(), c.cat, name)
	noError(c.t, err)
	return rec
}

func (c *classCluster) close(name string) {
	c.t.Helper()
	id := c.record(name).ID
	eventually(c.t, "closed", func() bool { return c.volumes.CloseID(c.t.Context(), id) || !c.volumes.Has(id) })
}

func (c *classCluster) set(r *atollv1.SetSettingsRequest) {
	c.t.Helper()
	_, err := c.control.Volumes.SetSettings(c.t.Context(), r)
	noError(c.t, err)
}

func (c *classCluster) inject(fault string, ids ...atoll.NodeID) {
	c.t.Helper()
	for _, id := range ids {
		_, err := c.control.Demo.Inject(c.t.Context(), &atollv1.InjectRequest{Node: uint32(id), Fault: fault})
		noError(c.t, err)
	}
}

// stored asks the nodes that are up how many bytes of a medium each class holds, without what is
// about to be evicted. fewest is the smallest number of replicas or shards that a segment has on them.
func (c *classCluster) stored(name string) (byClass map[string]int64, fewest int) {
	c.t.Helper()
	medium, st := c.record(name).ID, c.cat.State()
	byClass, replicas, used := map[string]int64{}, map[atoll.SegmentID]int{}, map[atoll.SegmentID]bool{}
	for id, n := range st.Nodes {
		if !n.Up {
			continue
		}
		list, err := c.nodes.ListNode(c.t.Context(), id, nil)
		if err != nil {
			return nil, 0
		}
		for _, r := range list {
			if r.Seg.Medium == medium && slices.Contains(st.CopysetOf(r.Seg).Nodes, id) {
				byClass[n.Class()] += r.Length.Bytes()
				replicas[r.Seg]++
				used[r.Seg] = used[r.Seg] || r.Length > 0
			}
		}
	}
	maps.DeleteFunc(replicas, func(seg atoll.SegmentID, _ int) bool { return !used[seg] })
	if len(replicas) == 0 {
		return byClass, 0
	}
	return byClass, slices.Min(slices.Collect(maps.Values(replicas)))
}

// await waits until each class holds about so many MiB of a medium, nothing for -1, and every segment is on three
// nodes. Slow disks add data that was sent twice. If the medium is open, it is spared the pause between its looks for work.
func (c *classCluster) await(name string, fast, slow int64) {
	c.t.Helper()
	var byClass map[string]int64
	fewest := 0
	defer func() {
		if c.t.Failed() {
			c.t.Logf("%s has %v, at least %d times; %v", name, byClass, fewest, c.monitor.Health().Problems)
		}
	}()
	about := func(bytes, mib int64) bool {
		return mib < 0 && bytes == 0 || mib >= 0 && bytes >= mib<<20 && bytes <= (3*mib+2)<<20
	}
	patient := time.Now().Add(patience / 4)
	eventually(c.t, fmt.Sprintf("%s has %d MiB on fast and %d on slow nodes", name, fast, slow), func() bool {
		if o := c.volumes.Lookup(c.record(name).ID); o != nil {
			o.Volume().Reclaim()
			if time.Now().After(patient) { // Only a manifest removes a segment that a stall made the writer abandon.
				patient = time.Now().Add(patience / 4)
				_ = o.Volume().Checkpoint(c.t.Context())
			}
		}
		byClass, fewest = c.stored(name)
		return about(byClass["fast"], fast) && about(byClass["slow"], slow) && fewest >= 3
	})
}

func (c *classCluster) awaitProblem(code string, listed bool) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("%s listed: %v", code, listed), func() bool { return listsProblem(c.Server, code) == listed })
}

func (c *classCluster) info(name string) *atollv1.Volume {
	c.t.Helper()
	v, err := c.control.Volumes.GetVolume(c.t.Context(), &atollv1.GetVolumeRequest{Name: name})
	noError(c.t, err)
	return v
}

// A medium's segments are on its class, follow a change of it, and stay there through a restart. Its clone inherits it.
func TestClassOfAMedium(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testClassOfAMedium)
}

func testClassOfAMedium(t *testing.T) {
	c := newClassCluster(t, 3, 4)
	c.fill(&atollv1.CreateVolumeRequest{Name: "v", DiskClass: "fast"}, 6)
	c.await("v", 18, -1)
	c.set(&atollv1.SetSettingsRequest{Name: "v", DiskClass: proto.String("slow")})
	c.await("v", -1, 18)
	eventually(t, "nothing is misplaced", func() bool {
		v := c.info("v")
		return v.DiskClass == "slow" && v.MisplacedBytes != nil && v.GetMisplacedBytes() == 0
	})
	c.set(&atollv1.SetSettingsRequest{Name: "v", Redundancy: "replicas=3"})
	mustStop(t, c.Server)
	c.Server = start(t, c.cfg, Options{})
	c.check("v", 6, 1)
	_, err := c.control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "v", Name: "clone"})
	noError(t, err)
	c.write("clone", 2, 2)
	c.await("clone", -1, 6)
	eventually(t, "the status has both classes", func() bool {
		status, _ := c.control.Cluster.GetStatus(t.Context(), nil)
		l := status.GetClasses()
		return len(l) == 2 && l[0].Name == "fast" && l[0].NodesUp == 3 && l[1].NodesTotal == 4 && l[1].RawTotalBytes == 4*256<<20 && l[1].UsableFreeBytes > l[0].UsableFreeBytes
	})
}

// Data goes to the cold class at its age and no sooner, also while the medium is closed. The map stays.
func TestColdClassByAge(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testColdClassByAge)
}

func testColdClassByAge(t *testing.T) {
	c := newClassCluster(t, 3, 3, "--repair-after", "1h")
	c.fill(&atollv1.CreateVolumeRequest{Name: "young", DiskClass: "fast", ColdClass: "slow", ColdAfter: durationpb.New(time.Hour)}, 6)
	c.fill(&atollv1.CreateVolumeRequest{Name: "old", DiskClass: "fast", ColdClass: "slow", ColdAfter: durationpb.New(time.Second)}, 6)
	c.close("young")
	c.close("old")
	c.await("old", 0, 18)
	eventually(t, "the figures are recorded", func() bool {
		v := c.info("old")
		return !v.Open && v.GetColdBytes() >= 6<<20 && v.GetMisplacedBytes() == 0
	})
	recode(t, c.Server, "young")
	c.await("young", 18, -1)
	c.check("old", 6, 1)

	c.inject("kill", 4, 5) // Each cold replica is enough to read all.
	c.close("old")
	dev := open(t, c.Server, "old")
	same(t, dev, 6, 1)
	export.Release(dev)
	c.inject("revive", 4)
	_, err := c.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: 5, State: "removed"})
	noError(t, err)
	c.await("old", 6, 12)
	c.check("old", 6, 1)

	c.set(&atollv1.SetSettingsRequest{Name: "old", ColdClass: proto.String("none")})
	c.await("old", 18, -1)
	c.check("old", 6, 1)
}

// Shards go to the cold class, and the map of a volume can be read without it. While that class is
// missing, sealed data keeps its replicas.
func TestColdClassWithErasureCoding(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testColdClassWithErasureCoding)
}

func testColdClassWithErasureCoding(t *testing.T) {
	c := newClassCluster(t, 3, 4, "--repair-after", "1h")
	c.fill(&atollv1.CreateVolumeRequest{Name: "v", Redundancy: "ec=2+2"}, 8)
	recode(t, c.Server, "v")
	recode(t, c.Server, "v")
	c.set(&atollv1.SetSettingsRequest{Name: "v", DiskClass: proto.String("fast"), ColdClass: proto.String("slow")})
	c.await("v", 0, 16)
	c.check("v", 8, 1)

	c.close("v")
	c.inject("kill", 4, 5, 6, 7)
	c.awaitProblem("class-missing", true)
	c.write("v", 8, 2) // The writes need the map.
	recode(t, c.Server, "v")
	c.await("v", 24, -1)
	c.inject("revive", 4, 5, 6, 7)
	c.awaitProblem("class-missing", false)
	eventually(t, "encoded again", func() bool {
		recode(t, c.Server, "v")
		return c.info("v").GetColdBytes() >= 8<<20 && c.info("v").GetMisplacedBytes() == 0
	})
	c.check("v", 8, 2)
}

// Repair stays in the class while it can, then keeps the redundancy in another, and returns.
func TestRepairByClass(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRepairByClass)
}

func testRepairByClass(t *testing.T) {
	c := newClassCluster(t, 4, 3)
	c.fill(&atollv1.CreateVolumeRequest{Name: "v", DiskClass: "fast"}, 4)
	c.close("v")
	c.inject("kill", 1)
	c.await("v", 12, -1)

	c.inject("kill", 2)
	c.awaitProblem("class-missing", true)
	c.fill(&atollv1.CreateVolumeRequest{Name: "plain"}, 1)
	c.await("v", 8, 4)
	c.awaitProblem("class-misplaced", true)
	_, err := c.control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "v", Name: "late"})
	noError(t, err)
	c.write("late", 4, 2)
	c.await("late", 8, 4)
	c.close("v")
	c.close("late")

	dir := c.dir + "/new"
	noError(t, os.MkdirAll(dir, 0o700))
	n, err := c.control.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{Path: dir, DiskClass: "fast"})
	if err != nil || n.DiskClass != "fast" {
		t.Fatalf("add a disk: %v, %v", n, err)
	}
	c.await("v", 12, -1)
	c.await("late", 12, -1)
	c.awaitProblem("class-missing", false)
	c.awaitProblem("class-misplaced", false)
	c.check("v", 4, 1)
	c.check("late", 4, 2)
}

// The data of a closed medium leaves nodes that get another class, even all of them.
func TestRelabelledNodes(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRelabelledNodes)
}

func testRelabelledNodes(t *testing.T) {
	c := newClassCluster(t, 3, 3)
	c.fill(&atollv1.CreateVolumeRequest{Name: "f", DiskClass: "fast"}, 4)
	c.fill(&atollv1.CreateVolumeRequest{Name: "s", DiskClass: "slow"}, 4)
	c.close("f")
	c.close("s")
	for _, swaps := range [][]int{{1}, {2, 3}} {
		for _, id := range swaps {
			c.label(id, "slow")
			c.label(id+3, "fast")
		}
		c.await("f", 12, -1)
		c.await("s", -1, 12)
	}
	c.check("f", 4, 1)
	c.check("s", 4, 1)
}

// A full class refuses its own media by name, and no others. A cold class takes data early instead.
func TestFullClass(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testFullClass)
}

func testFullClass(t *testing.T) {
	c := newClassCluster(t, 3, 9, "--disk-limit", "64M", "--repair-after", "1h")
	write := func(dev nbd.Device, mib int) error {
		b := host.Alloc(1 << 20)
		defer b.Release()
		piece(b.Bytes(), mib, 1)
		return dev.Write(t.Context(), b, b.Bytes(), int64(mib)<<20, true)
	}
	c.fill(&atollv1.CreateVolumeRequest{Name: "tiered", DiskClass: "fast", ColdClass: "slow", ColdAfter: durationpb.New(time.Hour)}, 0)
	tiered := open(t, c.Server, "tiered")
	for mib := range 70 { // A write is refused if the disks stall for seconds while it waits for space.
		eventually(t, "written", func() bool { return write(tiered, mib) == nil })
	}
	export.Release(tiered)
	c.check("tiered", 70, 1)
	_, err := c.control.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "tiered", Now: true})
	noError(t, err)

	c.fill(&atollv1.CreateVolumeRequest{Name: "v", DiskClass: "fast", Cache: "writethrough"}, 0)
	dev := open(t, c.Server, "v")
	defer export.Release(dev)
	written := 0
	for ; err == nil && written < 100; written++ {
		err = write(dev, written)
	}
	if !errors.Is(err, atoll.ErrNoSpace) || !strings.Contains(err.Error(), "disk class fast is full") {
		t.Fatalf("after %d MiB: %v", written, err)
	}
	c.awaitProblem("class-full", true)
	eventually(t, "the full medium has all its replicas", func() bool {
		byClass, fewest := c.stored("v")
		return byClass["fast"] > 2*byClass["slow"] && fewest == 3
	})
	c.fill(&atollv1.CreateVolumeRequest{Name: "other", DiskClass: "slow"}, 2)
	c.set(&atollv1.SetSettingsRequest{Name: "v", DiskClass: proto.String("slow")})
	put(t, dev, 100<<20, 1<<20, 7)
	same(t, dev, written-1, 1)
}

// A file system names its full class too, and programs still get ENOSPC.
func TestFullClassOfFileSystem(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testFullClassOfFileSystem)
}

func testFullClassOfFileSystem(t *testing.T) {
	c := newClassCluster(t, 3, 1, "--disk-limit", "64M", "--repair-after", "1h")
	_, err := c.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "f", Kind: "fs", DiskClass: "fast"})
	noError(t, err)
	engine, release := clienttest.OpenEngine(t, c.Server, catalog.KindFS, "f")
	defer release()
	files := engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer files.Close()
	file, err := files.Make(fs.Root, "big", fs.Make{})
	noError(t, err)
	data := make([]byte, 1<<20)
	for mib := 0; err == nil && mib < 200; mib++ {
		piece(data, mib, 1)
		err = files.Write(t.Context(), file.Ino, data, int64(mib)<<20, false)
	}
	if fs.Errno(err) != syscall.ENOSPC || !strings.Contains(err.Error(), "disk class fast is full") {
		t.Errorf("the last write returned %v", err)
	}
}

func TestClassRefusals(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testClassRefusals)
}

func testClassRefusals(t *testing.T) {
	c := newClassCluster(t, 2, 3)
	hour := durationpb.New(time.Hour)
	for say, r := range map[string]*atollv1.CreateVolumeRequest{
		"no active node has the class tape":        {DiskClass: "tape"},
		"needs 3 nodes of class fast, which has 2": {DiskClass: "fast"},
		"needs 4 nodes of class slow, which has 3": {DiskClass: "fast", ColdClass: "slow", Redundancy: "ec=3+1"},
		"lower-case":          {DiskClass: "a/b"},
		"needs a cold class":  {DiskClass: "slow", ColdAfter: hour},
		"want different":      {DiskClass: "slow", ColdClass: "slow"},
		"at least 2 replicas": {ColdClass: "slow", Replicas: 1},
		"want 0 or more":      {ColdClass: "slow", ColdAfter: durationpb.New(-1)},
	} {
		r.Name, r.SizeBytes = "v", 1<<20
		if _, err := c.control.Volumes.CreateVolume(t.Context(), r); !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(err.Error(), say) {
			t.Errorf("want %q: %v", say, err)
		}
	}
	c.fill(&atollv1.CreateVolumeRequest{Name: "v", DiskClass: "slow"}, 0)
	_, err := c.control.Volumes.SetSettings(t.Context(), &atollv1.SetSettingsRequest{Name: "v", Redundancy: "replicas=4"})
	if !errors.Is(err, atoll.ErrInvalid) || c.info("v").Replicas != 3 {
		t.Errorf("more replicas than the class has nodes: %v", err)
	}
}

// A restore keeps the classes of its copy where the cluster has them, and otherwise says that it does not.
func TestRestoreWithClasses(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRestoreWithClasses)
}

func testRestoreWithClasses(t *testing.T) {
	c := newClassCluster(t, 3, 3)
	b, ctx, must := c.control, t.Context(), succeeds(t)
	c.fill(&atollv1.CreateVolumeRequest{Name: "v", DiskClass: "fast", ColdClass: "slow", ColdAfter: durationpb.New(time.Hour)}, 2)
	must(b.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	must(b.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{"v"}}))
	eventually(t, "copied", func() bool {
		list, _ := b.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		return len(list.GetCopies()) == 1
	})
	restore := func(as string) string {
		r, err := b.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", Copies: []string{"v"}, NewName: as})
		noError(t, err)
		eventually(t, "restored", func() bool { return !c.info(as).Incomplete })
		c.check(as, 2, 1)
		return strings.Join(r.Notes, "; ")
	}
	if notes := restore("same"); notes != "" || c.record("same").Policy.Classes != c.record("v").Policy.Classes {
		t.Errorf("with the classes: %q, %+v", notes, c.record("same").Policy)
	}
	c.await("same", 6, -1)
	c.label(6, "tape")
	if notes := restore("plain"); !strings.Contains(notes, "plain gets no disk classes: the redundancy needs 3 nodes of class slow") || c.record("plain").Policy.HasClasses() {
		t.Errorf("without them: %q, %+v", notes, c.record("plain").Policy)
	}
}
