package controller

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// modelSegment is the size of a model's segments. Its disks and data are given as numbers of them.
const modelSegment = 1 << 30

// model carries plans out on segments that exist only by name. Moves take several rounds, and reports and
// evictions are late.
type model struct {
	t      *testing.T
	rng    *rand.Rand
	st     *catalog.State
	segs   map[atoll.CopysetID][]atoll.SegmentID
	stray  map[atoll.NodeID]int
	copied int
}

func newModel(t *testing.T, seed uint64, disks ...int) *model {
	m := &model{t: t, rng: rand.New(rand.NewPCG(seed, 11)), st: cluster(0), segs: map[atoll.CopysetID][]atoll.SegmentID{}, stray: map[atoll.NodeID]int{}}
	m.st.Cluster.Level, m.st.Copies[3] = catalog.Level, true
	for _, size := range disks {
		m.add("", size)
	}
	return m
}

// add adds a disk, on a new host if none is named.
func (m *model) add(host string, size int) {
	id := atoll.NodeID(len(m.st.Nodes) + 1)
	if host == "" {
		host = fmt.Sprint("h", id)
	}
	m.st.Nodes[id] = catalog.Node{ID: id, Host: host, State: catalog.NodeActive, Up: true, Report: catalog.NodeReport{Total: int64(size) * modelSegment}}
}

// write spreads segments evenly over the copysets that placement makes.
func (m *model) write(count int) {
	for more := true; more; {
		p := placeAll(m.st)
		for _, nodes := range p.Make {
			set(m.st, atoll.CopysetID(len(m.st.Copysets)+1), nodes...)
		}
		more = p.More
	}
	medium := atoll.MediumID(m.rng.Uint64())
	for i := range count {
		id := atoll.CopysetID(i%len(m.st.Copysets) + 1)
		m.segs[id] = append(m.segs[id], atoll.SegmentID{Medium: medium, Ordinal: atoll.Ordinal(i + 1), Copyset: id})
	}
}

// report has some nodes report, or all. A node always reports a move before it can finish it.
func (m *model) report(all bool) {
	sets := map[atoll.NodeID][]catalog.SetBytes{}
	for _, id := range slices.Sorted(maps.Keys(m.st.Copysets)) {
		s, count := m.st.Copysets[id], int64(len(m.segs[id]))
		for _, node := range s.Nodes {
			sets[node] = append(sets[node], catalog.SetBytes{ID: id, Bytes: count * modelSegment, Splits: len(s.Splits), Single: count == 1})
		}
		for _, move := range s.Moves {
			sets[move.New] = append(sets[move.New], catalog.SetBytes{ID: id, Bytes: count / 2 * modelSegment, Splits: len(s.Splits), Joining: true})
		}
	}
	for _, id := range sortedNodes(m.st) {
		n := m.st.Nodes[id]
		if !n.Up || !all && m.rng.IntN(2) == 0 {
			continue
		}
		if all || m.rng.IntN(10) == 0 {
			m.stray[id] = 0
		}
		r := &n.Report
		r.Sets, r.Stray = sets[id], int64(m.stray[id])*modelSegment
		r.Free = r.Total - r.Stray
		for _, s := range r.Sets {
			r.Free -= s.Bytes
		}
		if r.UserFree() <= 0 {
			m.t.Fatalf("node %v is full", id)
		}
		m.st.Nodes[id] = n
	}
}

func (m *model) split(s catalog.Copyset, halvings int) {
	if halvings == 0 {
		return
	}
	rest, half := s.Halves(atoll.CopysetID(len(m.st.Copysets) + 1))
	m.st.Copysets[rest.ID], m.st.Copysets[half.ID] = rest, half
	m.segs[half.ID] = slices.DeleteFunc(slices.Clone(m.segs[s.ID]), rest.Contains)
	m.segs[rest.ID] = slices.DeleteFunc(m.segs[s.ID], half.Contains)
	m.split(rest, halvings-1)
	m.split(half, halvings-1)
}

// finish ends some moves, and reports whether there were any.
func (m *model) finish() (moving bool) {
	for _, id := range slices.Sorted(maps.Keys(m.st.Copysets)) {
		s := m.st.Copysets[id]
		if len(s.Moves) == 0 {
			continue
		}
		moving = true
		move := s.Moves[0]
		reported := slices.ContainsFunc(m.st.Nodes[move.New].Report.Sets, func(b catalog.SetBytes) bool { return b.ID == id && b.Joining })
		if !reported || m.rng.IntN(2) == 0 {
			continue
		}
		s.Nodes, s.Moves = slices.Clone(s.Nodes), s.Moves[1:]
		s.Nodes[slices.Index(s.Nodes, move.Old)] = move.New
		m.st.Copysets[id] = s
		m.stray[move.Old] += len(m.segs[id])
		m.copied += len(m.segs[id])
	}
	return moving
}

// converge carries plans out until one from fresh reports wants nothing, and returns that.
func (m *model) converge() repairPlan {
	quiet := true
	for range 2000 {
		m.report(quiet)
		p := planRepair(m.st, noon, 0)
		if len(p.Cancel) > 0 {
			m.t.Fatalf("a move is canceled: %s", p.Cancel[0].why)
		}
		for _, s := range p.Start {
			count := int64(len(m.segs[s.set.ID]))
			if count > 1 && count*modelSegment > m.st.Nodes[s.move.New].Report.Total/32 {
				m.t.Fatalf("one move takes %d segments to node %v", count, s.move.New)
			}
			s.set.Moves = append(slices.Clone(s.set.Moves), s.move)
			m.st.Copysets[s.set.ID] = s.set
		}
		for _, s := range p.Split {
			m.split(s.set, s.halvings)
		}
		busy := m.finish() || len(p.Split) > 0
		if quiet && !busy {
			return p
		}
		quiet = !busy
	}
	m.t.Fatal("the moves never end")
	return repairPlan{}
}

// wantEven checks that replicas are on different hosts, and that a node is more than 5 points below another
// only if its host has a replica of all that the other holds.
func (m *model) wantEven() {
	for id, s := range m.st.Copysets {
		hosts := map[string]bool{}
		for _, node := range s.Nodes {
			hosts[m.st.Nodes[node].Host] = true
		}
		if len(hosts) < len(s.Nodes) {
			m.t.Fatalf("copyset %v is on hosts %v", id, hosts)
		}
		for _, node := range s.Nodes {
			from := m.st.Nodes[node]
			for _, to := range m.st.Nodes {
				allowed := to.Up && to.State == catalog.NodeActive && (!hosts[to.Host] || to.Host == from.Host)
				if allowed && len(m.segs[id]) > 0 && use(from)-use(to) > 0.05 {
					m.t.Fatalf("node %v is at %.3f, and node %v at %.3f", from.ID, use(from), to.ID, use(to))
				}
			}
		}
	}
}

func eachSeed(t *testing.T, count uint64, test func(*testing.T, uint64)) {
	for seed := range count {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, seed) })
	}
}

func TestFourthServerTakesItsShare(t *testing.T) {
	eachSeed(t, 10, func(t *testing.T, seed uint64) {
		m := newModel(t, seed, 1000, 1000, 1000)
		m.write(840)
		m.add("", 1000)
		m.converge()
		m.wantEven()
		if m.copied < 590 || m.copied > 630 || len(m.st.Copysets) > 64 {
			t.Errorf("%d segments were copied for a share of 630, in %d copysets", m.copied, len(m.st.Copysets))
		}
	})
}

func TestUnequalDisksEvenOut(t *testing.T) {
	tiertest.Standard(t)
	eachSeed(t, 40, func(t *testing.T, seed uint64) {
		m := newModel(t, seed)
		for range 3 + m.rng.IntN(5) {
			m.add("", 500+m.rng.IntN(1500))
		}
		m.write((60 + m.rng.IntN(60)) * len(m.st.Nodes))
		for range 4 {
			m.add(fmt.Sprint("h", 1+m.rng.IntN(2*len(m.st.Nodes))), 200+m.rng.IntN(3000))
			m.report(true)
			before, gained := maps.Clone(m.st.Nodes), 0
			m.copied = 0
			m.converge()
			m.wantEven()
			for id, n := range m.st.Nodes {
				gained += int(max(before[id].Report.Free-n.Report.Free, 0) / modelSegment)
			}
			if m.copied > 2*gained {
				t.Fatalf("%d segments were copied, and nodes gained only %d", m.copied, gained)
			}
		}
	})
}

func TestRepairSpreadsAndFillsNoDisk(t *testing.T) {
	eachSeed(t, 30, func(t *testing.T, seed uint64) {
		m := newModel(t, seed, 1200, 1200, 1200)
		m.write(650)
		space := 0
		for range 2 + m.rng.IntN(2) {
			size := 150 + m.rng.IntN(350)
			m.add("", size)
			space += size
		}
		m.report(true)
		refusal := MayDrain(m.st, 3, 0)
		if seed%2 == 0 {
			down(m.st, 3, time.Hour)
		} else {
			change(m.st, 3, func(n *catalog.Node) { n.State = catalog.NodeDraining })
		}
		stuck := len(m.converge().Stuck) > 0
		if space*90/100 >= 650 && (stuck || refusal != nil) || space*93/100 < 650 && (!stuck || !errors.Is(refusal, atoll.ErrNoSpace)) {
			t.Errorf("with disks for %d segments: stuck %v, drain %v", space, stuck, refusal)
		}
		if m.copied < min(650, space*90/100) || m.st.UsableFree(3) < int64(space)*modelSegment/50 {
			t.Errorf("%d segments were copied to disks for %d, and %d bytes can be written", m.copied, space, m.st.UsableFree(3))
		}
	})
}

func TestNearlyFullClusterReplacesADisk(t *testing.T) {
	m := newModel(t, 1, 1000, 1000, 1000)
	m.write(940)
	m.add("h3", 1000)
	down(m.st, 3, time.Hour)
	if len(m.converge().Stuck) > 0 || m.copied != 940 {
		t.Errorf("%d of 940 segments were copied", m.copied)
	}
}

func TestMoveYieldsToWrites(t *testing.T) {
	for free, want := range map[int64]string{130: "", 100: "cancel 1 4", 70: "cancel 1 4, cancel 2 4"} {
		st := cluster(4)
		down(st, 3, time.Hour)
		for _, id := range []atoll.CopysetID{1, 2} {
			st.Copysets[id] = catalog.Copyset{ID: id, Nodes: []atoll.NodeID{1, 2, 3}, Moves: []catalog.Move{{Old: 3, New: 4, Why: catalog.MoveLost}}}
			change(st, 1, func(n *catalog.Node) { n.Report.Sets = append(n.Report.Sets, catalog.SetBytes{ID: id, Bytes: 30}) })
			change(st, 4, func(n *catalog.Node) {
				n.Report.Free, n.Report.Sets = free, append(n.Report.Sets, catalog.SetBytes{ID: id, Joining: true})
			})
		}
		got := show(planRepair(st, noon, 0))
		if got != want {
			t.Errorf("with %d bytes free: %q, want %q", free, got, want)
		}
	}
}

func TestBalanceWaitsForSteadyUse(t *testing.T) {
	st := cluster(4)
	set(st, 1, 1, 2, 3)
	var trend useTrend
	for second, free := range []int64{400, 350, 300, 300, 299, 298} {
		change(st, 1, func(n *catalog.Node) { n.Report.Free, n.Report.Sets = free, []catalog.SetBytes{{ID: 1, Bytes: 20}} })
		p := trend.filter(planRepair(st, noon, 0), noon.Add(time.Duration(second)*time.Second))
		if (len(p.Start) > 0) != (second == 5) {
			t.Errorf("in second %d the plan is %q", second, show(p))
		}
	}
	down(st, 1, time.Hour)
	if show(trend.filter(planRepair(st, noon, 0), noon.Add(6*time.Second))) != "1 1>4 lost" {
		t.Error("repair waits too")
	}
}

func TestUnreportedSetsNeedSpaceToo(t *testing.T) {
	st := cluster(4)
	var listed []catalog.SetBytes
	for id := range atoll.CopysetID(2 * catalog.MaxReportedSets) {
		set(st, id+1, 1, 2, 3)
		listed = append(listed, catalog.SetBytes{ID: id + 1, Bytes: 100})
	}
	for id := range atoll.NodeID(2) {
		change(st, id+1, func(n *catalog.Node) { n.Report.Sets = listed[catalog.MaxReportedSets:] })
	}
	down(st, 3, time.Hour)
	moves := len(planRepair(st, noon, 0).Start)
	if moves != 4 {
		t.Errorf("%d sets of 100 bytes go to a node with 500 free", moves)
	}
}

func TestBalanceYieldsToRepair(t *testing.T) {
	st := cluster(5)
	set(st, 1, 1, 2, 3)
	st.Copysets[2] = catalog.Copyset{ID: 2, Nodes: []atoll.NodeID{1, 2, 4}, Moves: []catalog.Move{{Old: 1, New: 5, Why: catalog.MoveBalance}}}
	down(st, 3, time.Hour)
	got := show(planRepair(st, noon, 0))
	if got != "1 3>4 lost, cancel 2 5" {
		t.Errorf("the plan is %q", got)
	}
}

func TestRebootIsUrgentOnlyForShards(t *testing.T) {
	st := cluster(4)
	st.Copies[2], st.Copies[3] = true, true
	coded(st)
	set(st, 1, 1, 2, 3)
	st.Copysets[2] = catalog.Copyset{ID: 2, Nodes: []atoll.NodeID{1, 2, 3}, Data: 2}
	down(st, 3, time.Minute)
	got := show(planRepair(st, noon, 0))
	if got != "2 3>4 lost" {
		t.Errorf("the plan is %q", got)
	}
}

func TestGrowthKeepsRecordsFew(t *testing.T) {
	tiertest.Standard(t)
	m := newModel(t, 1, 1000, 1000, 1000)
	m.write(800)
	large := newModel(t, 1, slices.Repeat([]int{400}, 90)...)
	large.write(9000)
	for _, m := range []*model{m, large} {
		for len(m.st.Nodes) < 100 {
			m.add("", 400)
		}
		m.converge()
		m.wantEven()
		t.Logf("%d copysets", len(m.st.Copysets))
		if len(m.st.Copysets) > 600 {
			t.Errorf("100 nodes have %d copysets", len(m.st.Copysets))
		}
	}
}

// After a restore of a backup from before the splits, or even before the copyset, every segment is found on its nodes.
func TestSplitsAreFoundAgain(t *testing.T) {
	eachSeed(t, 8, func(t *testing.T, seed uint64) {
		m, isCoded := newModel(t, seed, 300, 300, 300), seed&1 != 0
		m.write(240)
		backup := &catalog.State{Nodes: m.st.Nodes, Copysets: maps.Clone(m.st.Copysets)}
		if seed&2 != 0 {
			clear(backup.Copysets)
		}
		for range 4 {
			m.add("", 300)
		}
		m.converge()
		var segs []FoundSegment
		for id, list := range m.segs {
			for _, seg := range list {
				s := FoundSegment{ID: seg, Holders: m.st.Copysets[id].Nodes}
				if isCoded {
					s.Code, s.Places = catalog.Code{Data: 2, Parity: 1}, map[atoll.NodeID]int{s.Holders[0]: 0, s.Holders[1]: 1, s.Holders[2]: 2}
				}
				segs = append(segs, s)
			}
		}
		root := FoundSets(backup, nil, segs, func(atoll.NodeID) bool { return true })[0]
		for _, s := range segs {
			found := root
			for found.Halves != nil {
				found = found.Halves[slices.IndexFunc(found.Halves, func(h FoundSet) bool { return h.Contains(s.ID) })]
			}
			got, want := slices.Clone(found.Nodes), slices.Clone(s.Holders)
			if !isCoded {
				slices.Sort(got)
				slices.Sort(want)
			}
			if root.Halves == nil || !slices.Equal(got, want) || found.Depth() > m.st.CopysetOf(s.ID).Depth() {
				t.Fatalf("segment %v is on %v, and found on %v at depth %d", s.ID, want, got, found.Depth())
			}
		}
	})
}
