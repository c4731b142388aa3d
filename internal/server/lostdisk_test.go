package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func killNodes(t *testing.T, s *Server, ids ...atoll.NodeID) {
	t.Helper()
	for _, id := range ids {
		succeeds(t)(s.control.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(id), Fault: "kill"}))
	}
	eventually(t, "the nodes are down", func() bool {
		return !slices.ContainsFunc(ids, func(id atoll.NodeID) bool { return nodeIsUp(s, id) })
	})
}

// Each node has a copyset for single replicas, which holds nothing here.
func TestDeadDiskWithEmptyCopysetLeaves(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDeadDiskWithEmptyCopysetLeaves)
}

func testDeadDiskWithEmptyCopysetLeaves(t *testing.T) {
	s, ctx := codedServer(t, 5), t.Context()
	succeeds(t)(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "v", SizeBytes: 1 << 20, Redundancy: "replicas=1"}))
	succeeds(t)(s.cat.EnsureCopyset(ctx, []atoll.NodeID{1}))
	succeeds(t)(s.cat.EnsureCopyset(ctx, []atoll.NodeID{2}))
	killNodes(t, s, 1, 2)
	succeeds(t)(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: 1, State: "removed"}))
	succeeds(t)(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: 2, State: "draining", Remove: true}))
	awaitHealthy(t, s)
}

// The new disk must not count as a further one meanwhile, since copysets never shrink.
func TestReplaceInSmallCluster(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReplaceInSmallCluster)
}

func testReplaceInSmallCluster(t *testing.T) {
	for _, disks := range []int{1, 2} {
		t.Run(fmt.Sprint(disks), func(t *testing.T) {
			dir := testDir(t)
			s, ctx := codedServer(t, disks), t.Context()
			create(t, s, "v", "")
			dev := open(t, s, "v")
			defer export.Release(dev)
			noise(t, dev, 1, 1)
			added, err := s.control.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: dir, Standby: true})
			noError(t, err)
			time.Sleep(5 * time.Second)
			succeeds(t)(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: 1, State: "draining", Heir: added.Id, Remove: true}))
			eventually(t, "the old node is removed", func() bool { return s.cat.State().Nodes[1].State == catalog.NodeRemoved })
			eventually(t, "the new node has the data", func() bool {
				n := s.cat.State().Nodes[atoll.NodeID(added.Id)]
				return n.State == catalog.NodeActive && n.Report.Segments > 0
			})
			awaitHealthy(t, s)
		})
	}
}

// The first new disk must take data, although its node cannot replace another alone.
func TestReplaceTwoOfThreeDisks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReplaceTwoOfThreeDisks)
}

func testReplaceTwoOfThreeDisks(t *testing.T) {
	dirs := []string{testDir(t), testDir(t)}
	s, ctx := codedServer(t, 3), t.Context()
	create(t, s, "v", "")
	killNodes(t, s, 2, 3)
	for _, dir := range dirs {
		succeeds(t)(s.control.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: dir, Standby: true}))
	}
	for _, id := range []uint32{2, 3} {
		succeeds(t)(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id, State: "draining", Heir: id + 2, Remove: true}))
	}
	awaitHealthy(t, s)
}

func TestDisksDeclaredLost(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDisksDeclaredLost)
}

func testDisksDeclaredLost(t *testing.T) {
	for _, redundancy := range []string{"replicas=1", "replicas=3", "ec=2+1"} {
		t.Run(redundancy, func(t *testing.T) {
			t.Parallel()
			s, ctx := codedServer(t, 6), t.Context()
			b := s.control
			create(t, s, "unused", "")
			succeeds(t)(b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "v", SizeBytes: 64 << 20, Redundancy: redundancy}))
			dead := writeAndLocate(t, s, "v")
			succeeds(t)(b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "v", Name: "clone"}))
			remove := func(id atoll.NodeID, lost bool) error {
				return errorOf(b.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(id), State: "removed", Lost: lost}))
			}
			wantLosses := func(want string) {
				t.Helper()
				r, err := b.Cluster.ListLosses(ctx, &atollv1.ListLossesRequest{Node: uint32(dead[0])})
				var got []string
				for _, l := range r.GetLosses() {
					got = append(got, l.Name+" "+l.State)
				}
				t.Log(r)
				is(t, want)(strings.Join(got, ", "), err)
			}
			want(t, remove(dead[0], true), atoll.ErrBusy)
			killNodes(t, s, dead...)
			want(t, remove(dead[0], false), atoll.ErrUnavailable)
			wantLosses("clone live, v live")
			for _, id := range dead {
				noError(t, remove(id, true))
			}
			awaitLoss(t, s, `"v" has lost data`, `"atoll rm --now v"`)
			eventually(t, "a check reports the loss", func() bool {
				r, err := b.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Name: "v", ReadAll: true})
				return strings.Contains(fmt.Sprint(r.GetProblems(), err), `"v" has lost data`)
			})
			trashed, err := b.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "v"})
			noError(t, err)
			awaitLoss(t, s, "while it is in the trash", "atoll trash rm "+trashed.Id)
			succeeds(t)(b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: trashed.Id}))
			awaitLoss(t, s, "while it has clones", "flatten the clones")
			succeeds(t)(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "clone"}))
			wantLosses("clone trashed, v detached")
			if st := statusOf(t, s); st.Health != "critical" || !strings.Contains(fmt.Sprint(st.Causes), "--dry-run") {
				t.Errorf("%s: %v", st.Health, st.Causes)
			}
			succeeds(t)(b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}))
			eventually(t, "the deletions end", func() bool {
				left, err := s.cat.Deleting(ctx, 0, 1)
				return err == nil && len(left) == 0
			})
			awaitHealthy(t, s)
		})
	}
}

// A primary that stops together with the other servers can leave a tentative segment on two nodes. Its medium survives them.
func TestTentativeSegmentIsNoLoss(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s, ctx := codedServer(t, 5), t.Context()
		create(t, s, "v", "")
		writeVolume(t, s, "v", 2)
		rec, err := s.cat.MediumByName(ctx, "v")
		noError(t, err)
		var head catalog.Head
		eventually(t, "the volume is closed", func() bool {
			head, err = s.cat.AcquireIdle(ctx, rec.ID, s.session())
			return err == nil
		})
		pair, err := s.cat.EnsureCopyset(ctx, []atoll.NodeID{1, 2})
		noError(t, err)
		seg := atoll.SegmentID{Medium: rec.ID, Ordinal: head.Next, Copyset: pair.ID}
		head.Unsealed, head.Next = append(head.Unsealed, catalog.Unsealed{Seg: seg, Size: 64, Tentative: true}), head.Next+1
		head.Process = atoll.UUID{}
		killNodes(t, s, pair.Nodes...)
		succeeds(t)(s.cat.SwapHead(ctx, head))

		wantLosses := func(want int) {
			t.Helper()
			r, err := s.control.Cluster.ListLosses(ctx, &atollv1.ListLossesRequest{Node: 1})
			is(t, want)(len(r.GetLosses()), err)
		}
		wantLosses(1) // After a restore, the nodes could know better than the catalog.
		for _, id := range pair.Nodes {
			succeeds(t)(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(id), State: "removed", Lost: true}))
		}
		wantLosses(0)
		awaitVolume(t, s, "v", 2)
		awaitHealthy(t, s)
	})
}

// awaitLoss waits until lost data is the first cause in status, with one medium beneath it that has this text and fix.
func awaitLoss(t *testing.T, s *Server, text, fix string) {
	t.Helper()
	var causes []*atollv1.Problem
	defer func() { t.Log(causes) }()
	eventually(t, "status says: "+text, func() bool {
		if causes = statusOf(t, s).Causes; len(causes) == 0 || causes[0].Code != "data-lost" {
			return false
		}
		media := slices.DeleteFunc(slices.Clone(causes[0].Consequences), func(p *atollv1.Problem) bool { return p.Code != "medium-lost" })
		return len(media) == 1 && strings.Contains(media[0].Text, text) && strings.Contains(media[0].Fix, fix)
	})
	if strings.Contains(fmt.Sprint(causes), "start the servers") {
		t.Error("status advises starting removed nodes")
	}
}

// writeAndLocate writes to a volume, and returns the fewest nodes without which most of that is lost.
func writeAndLocate(t *testing.T, s *Server, name string) (nodes []atoll.NodeID) {
	t.Helper()
	dev := open(t, s, name)
	defer export.Release(dev)
	noise(t, dev, 24, 1)
	recode(t, s, name)
	h, _ := hosted(s, name)
	placed, err := h.Medium().Placement(t.Context())
	noError(t, err)
	var largest int64
	for _, p := range placed {
		if p.NodeBytes > largest {
			largest, nodes = p.NodeBytes, s.cat.State().Copysets[p.Copyset].Nodes[max(1, p.Code.Data)-1:]
		}
	}
	return nodes
}

func TestReplacementOnTheWrongHost(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := codedServer(t, 1)
		for host, wrong := range map[string]bool{s.cat.State().Nodes[1].Host: false, "elsewhere": true} {
			warnings := s.disks.ReplacementWarnings(catalog.Node{ID: 2, Host: host}, testDir(t))
			if strings.Contains(fmt.Sprint(warnings), "is a disk of host "+host) != wrong {
				t.Errorf("for a node of %s: %q", host, warnings)
			}
		}
	})
}
