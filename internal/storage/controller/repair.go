package controller

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// DefaultRepairAfter is how long a node may be down before its copies are made
// anew elsewhere.
const DefaultRepairAfter = 5 * time.Minute

const (
	// movesPerNode bounds the copysets that one node is to join at once.
	movesPerNode = 32
	// movesPerPlan bounds what one plan starts; the rest is for the next.
	movesPerPlan = 256
	// urgent is the grace when no redundancy is left: enough for a server to restart.
	urgent = 10 * time.Second
	// giveUp is how long the new member of a move may be down before another
	// one is chosen, if that is less than the time for old ones.
	giveUp = 30 * time.Second
	// clockSlack is how far ahead a noted time may be. Beyond, it is of a clock that was
	// wrong, and is not waited for.
	clockSlack = time.Minute
)

// startMove and cancelMove are changes that the planner wants.
type startMove struct {
	set  catalog.Copyset
	move catalog.Move
}

type cancelMove struct {
	set catalog.Copyset
	id  atoll.NodeID // the new member
	why string
}

// repairPlan is what is to be done about members that are lost, failing or to
// be drained.
type repairPlan struct {
	Start  []startMove // the most endangered first
	Cancel []cancelMove
	Down   []catalog.Node // down, or up again, and not noted so
	Stuck  []atoll.CopysetID
	Remove []atoll.NodeID // These nodes are drained and were to be removed then.

	Classify []catalog.Copyset // These sets have a new Class.
	Split    []splitSet        // These sets are too large for the moves that they need.
	Bytes    int64             // So much has yet to be copied for the moves that are under way or wanted.
	Use      float64           // This part of the working nodes is in use.
	Balances bool              // Start and Split serve only the balance.
}

// planRepair decides which members of copysets are to be replaced by which
// nodes. It is a pure function of the state and the time.
func planRepair(st *catalog.State, now time.Time, after time.Duration) repairPlan {
	r := newRepairer(st, now, after)
	r.out.Use = r.space.mean
	r.classify()
	for _, n := range r.nodes {
		if n.State != catalog.NodeRemoved && (gone(n) == n.Down.IsZero() || n.Down.Sub(now) > clockSlack) {
			r.out.Down = append(r.out.Down, n)
		}
		r.losing = r.losing || r.member[n.ID] > 0 && r.fate(n.ID, false) == catalog.MoveLost
		if n.State == catalog.NodeDraining && n.Remove && r.member[n.ID]+r.incoming[n.ID] == 0 {
			r.out.Remove = append(r.out.Remove, n.ID)
		}
	}
	for _, bytes := range r.space.coming {
		r.out.Bytes += bytes
	}
	var wants []want
	for _, set := range r.sets {
		if len(set.Moves) > 0 {
			r.review(set)
		}
		wants = append(wants, r.wants(set)...)
	}
	slices.SortStableFunc(wants, func(a, b want) int {
		return cmp.Or(cmp.Compare(a.left, b.left), cmp.Compare(rank(a.why), rank(b.why)), cmp.Compare(a.set.ID, b.set.ID))
	})
	started := make(map[atoll.CopysetID]bool)
	for _, w := range wants {
		r.out.Bytes += r.space.sizes[w.set.ID].Bytes
		// One change of a set at a time; the next plan goes on with it.
		if len(r.out.Start) < movesPerPlan && !started[w.set.ID] && !r.changed[w.set.ID] {
			started[w.set.ID] = r.start(w)
		}
	}
	if len(wants) == 0 && len(r.out.Cancel) == 0 {
		if r.apart(); len(r.out.Start)+len(r.out.Split) == 0 {
			r.returnToClass()
		}
		if len(r.out.Start)+len(r.out.Split) == 0 {
			r.balance()
		}
	}
	return r.out
}

// want is a member to be replaced, or 0 for one to be added.
type want struct {
	set  catalog.Copyset
	old  atoll.NodeID
	why  catalog.MoveReason
	left int // how many more of its staying members the set can lose
}

func rank(why catalog.MoveReason) int {
	return slices.Index([]catalog.MoveReason{catalog.MoveLost, catalog.MoveErrors, catalog.MoveDrain, catalog.MoveShort, catalog.MoveApart}, why)
}

// repairer holds one run of planRepair.
type repairer struct {
	st       *catalog.State
	now      time.Time
	after    time.Duration
	began    time.Time         // the start of the server that has run for longest
	nodes    []catalog.Node    // ascending
	sets     []catalog.Copyset // ascending
	copies   []int             // sizes of sets of copies that media want
	sizes    []int             // the same, and of shards
	incoming map[atoll.NodeID]int
	member   map[atoll.NodeID]int
	with     map[[2]atoll.NodeID]int // sets that two nodes share
	changed  map[atoll.CopysetID]bool
	space    *forecast
	losing   bool // Some member of a copyset is lost.
	barred   map[route]bool
	placer   *placer // for its limits; made when a set with a class needs it
	out      repairPlan
}

func newRepairer(st *catalog.State, now time.Time, after time.Duration) *repairer {
	if after = cmp.Or(st.Overrides.RepairAfter, after); after <= 0 {
		after = DefaultRepairAfter
	}
	r := &repairer{st: st, now: now, after: after, incoming: map[atoll.NodeID]int{}, member: map[atoll.NodeID]int{},
		with: map[[2]atoll.NodeID]int{}, changed: map[atoll.CopysetID]bool{}, barred: map[route]bool{}, space: newForecast(st)}
	for _, p := range st.Processes {
		if r.began.IsZero() || p.Started.Before(r.began) {
			r.began = p.Started
		}
	}
	for _, id := range sortedNodes(st) {
		r.nodes = append(r.nodes, st.Nodes[id])
	}
	r.copies, r.sizes = wantedSizes(st)
	for _, set := range st.Copysets {
		r.sets = append(r.sets, set)
		for _, m := range set.Moves {
			r.incoming[m.New]++
		}
		for i, a := range set.Nodes {
			r.member[a]++
			for _, b := range set.Nodes[:i] {
				r.with[[2]atoll.NodeID{min(a, b), max(a, b)}]++
			}
		}
	}
	slices.SortFunc(r.sets, func(a, b catalog.Copyset) int { return cmp.Compare(a.ID, b.ID) })
	return r
}

// wantedSizes returns the sizes of copysets that media want and the active nodes allow:
// those for replicas, and those for replicas or shards.
func wantedSizes(st *catalog.State) (copies, all []int) {
	active := activeNodes(st)
	return sizes(active, wantedCopies(st), nil), sizesWith(st, active)
}

// sizesWith returns the sizes of copysets, for replicas or shards, that so many active nodes would have.
func sizesWith(st *catalog.State, active int) []int {
	return sizes(active, wantedCopies(st), slices.Collect(maps.Keys(st.Codes)))
}

func wantedCopies(st *catalog.State) []int {
	return append(slices.Collect(maps.Keys(st.Copies)), defaultCopies)
}

func activeNodes(st *catalog.State) (count int) {
	for _, n := range st.Nodes {
		if n.State == catalog.NodeActive {
			count++
		}
	}
	return count
}

// tooSmall reports whether a set is to get another member. The sizes are wantedSizes'.
func tooSmall(set catalog.Copyset, copies, all []int) bool {
	return !slices.Contains(all, len(set.Nodes)) && slices.ContainsFunc(copies, func(n int) bool { return n > len(set.Nodes) })
}

// gone reports whether a node does not answer, as far as is known.
func gone(n catalog.Node) bool { return !n.Up || n.Report.Silent }

// readable reports whether copies can be read from a node.
func readable(n catalog.Node) bool {
	return !gone(n) && n.State != catalog.NodeRemoved
}

// takes reports whether a node can take copies.
func takes(n catalog.Node) bool {
	return readable(n) && n.State == catalog.NodeActive && !n.Report.ReadOnly && !n.Report.Full && n.Report.Total > 0
}

// downFor reports whether a node has been known as down for so long. Time in
// which no server ran does not count: after a restart of the whole cluster some
// are up before others.
func (r *repairer) downFor(n catalog.Node, d time.Duration) bool {
	since := n.Down
	if r.began.After(since) && r.began.Sub(r.now) <= clockSlack {
		since = r.began
	}
	return gone(n) && !n.Down.IsZero() && r.now.Sub(since) >= d
}

// fate tells why a node should leave its copysets, "" if it should not. alone
// says that without it no redundancy is left.
func (r *repairer) fate(id atoll.NodeID, alone bool) catalog.MoveReason {
	n, is := r.st.Nodes[id]
	overdue := r.downFor(n, r.after) || alone && r.downFor(n, min(r.after, urgent))
	switch {
	case !is || n.State == catalog.NodeRemoved || overdue && !r.st.Maintenance.Has(n.Host):
		return catalog.MoveLost
	case n.State == catalog.NodeDraining:
		return catalog.MoveDrain
	case n.Up && n.Report.ReadOnly:
		return catalog.MoveErrors
	}
	return ""
}

// left counts the members of a set that can be read and stay.
func (r *repairer) left(set catalog.Copyset) (n int) {
	for _, id := range set.Nodes {
		if !set.Leaving(id) && readable(r.st.Nodes[id]) {
			n++
		}
	}
	return n
}

// needs returns how many members of a set must be readable, as far as urgency goes. Shards from before
// format level 7 may lie among replicas, but that is no reason to copy all of those.
func (r *repairer) needs(set catalog.Copyset) int {
	if set.Data == 0 && r.st.Copies[len(set.Nodes)] {
		return 1
	}
	return needs(r.st, set)
}

// blocked reports whether a set has a member that cannot be read, is due to be replaced, and is in no move yet.
// The set's other moves wait for that member's answer (heal H3), so it has to go first.
func (r *repairer) blocked(set catalog.Copyset) bool {
	alone := readableMembers(r.st, set) <= r.needs(set)
	return slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool {
		return !set.Leaving(id) && !readable(r.st.Nodes[id]) && r.fate(id, alone) != ""
	})
}

// wants lists the members of a set that are to be replaced.
func (r *repairer) wants(set catalog.Copyset) (out []want) {
	left, reads, need := r.left(set), readableMembers(r.st, set), needs(r.st, set)
	stay := len(set.Nodes)
	for _, m := range set.Moves {
		if m.Old != 0 {
			stay--
		}
	}
	for _, id := range set.Nodes {
		why := r.fate(id, reads <= r.needs(set) && len(set.Nodes) > 1)
		if why == "" || set.Leaving(id) {
			continue
		}
		// One member stays to vouch for what the set holds, and goes last.
		if reads == 0 || len(set.Nodes) > 1 && (stay <= 1 || left == 0) || len(set.Nodes) == 1 && !readable(r.st.Nodes[id]) {
			continue
		}
		last := len(set.Nodes) > 1 && left == 1
		if readable(r.st.Nodes[id]) && (last || r.blocked(set)) {
			continue
		}
		out = append(out, want{set, id, why, left - need})
	}
	if len(out) == 0 && len(set.Moves) == 0 && tooSmall(set, r.copies, r.sizes) && left == len(set.Nodes) && !serverSeemsDead(r.st) {
		out = append(out, want{set, 0, catalog.MoveShort, left - need})
	}
	return out
}

// review cancels moves that have no sense any more.
func (r *repairer) review(set catalog.Copyset) {
	blocked := r.blocked(set)
	for _, m := range set.Moves {
		to, old := r.st.Nodes[m.New], r.st.Nodes[m.Old]
		back := m.Old != 0 && readable(old) && old.State == catalog.NodeActive && !old.Report.ReadOnly
		why := ""
		switch {
		case to.State != catalog.NodeActive || r.downFor(to, min(r.after, giveUp)):
			why = "the new member cannot take it"
		case to.Up && (to.Report.ReadOnly || to.Report.Full):
			why = "the new member accepts no writes"
		case r.space.overfills(set, to):
			why = "the new member has too little free space"
			r.space.coming[m.New] -= r.space.toCopy(set, m.New)
		case blocked && (m.Old == 0 || readable(old)):
			why = "another member is lost"
		case m.Why == catalog.MoveBalance && back && r.losing:
			why = "repair comes first"
			r.space.coming[m.New] -= r.space.toCopy(set, m.New)
		case back && m.Why == catalog.MoveDrain:
			why = "the old member's drain was canceled"
		case back && (m.Why == catalog.MoveLost || m.Why == catalog.MoveErrors):
			why = "the old member is back"
		case m.Why == catalog.MoveClass && (old.Class() == set.Class || to.Class() != set.Class):
			why = "the classes have changed"
		default:
			continue
		}
		r.out.Cancel = append(r.out.Cancel, cancelMove{set, m.New, why})
		r.changed[set.ID] = true
		return // one change of a set at a time
	}
}

// start chooses the new member, or has the set split for it; false if none can be had now.
func (r *repairer) start(w want) bool {
	stay := make([]atoll.NodeID, 0, atoll.MaxCopies)
	for _, id := range w.set.Nodes {
		if id != w.old && !w.set.Leaving(id) {
			stay = append(stay, id)
		}
	}
	for _, m := range w.set.Moves {
		stay = append(stay, m.New)
	}
	nodes := r.candidates(w.set, stay)
	if w.why == catalog.MoveShort {
		nodes = slices.DeleteFunc(slices.Clone(nodes), func(n catalog.Node) bool { return !reachesMember(r.st, n, w.set) })
	}
	return r.startAmong(w, stay, nodes)
}

// startAmong is start with the members that stay, and the nodes to choose from.
func (r *repairer) startAmong(w want, stay []atoll.NodeID, nodes []catalog.Node) bool {
	if !r.space.counted(w.set) {
		return false
	}
	best, can := catalog.Node{}, false
	near := [2]int{atoll.MaxCopies, atoll.MaxCopies}
	for _, n := range nodes {
		if !takes(n) || slices.Contains(w.set.Nodes, n.ID) || slices.Contains(stay, n.ID) || !r.fits(w.set, n) {
			continue
		}
		can = true
		switch d := r.nearness(stay, n); {
		case nearer(near, d):
			near, best = d, n
		case d == near && r.better(w, stay, n, best):
			best = n
		}
	}
	if !can {
		r.out.Stuck = append(r.out.Stuck, w.set.ID)
		return false
	}
	most := min(unit(best), max(r.space.spare(best), 0))
	if r.space.toCopy(w.set, best.ID) > most && r.divisible(w.set) {
		r.split(w.set, most)
		return true
	}
	limit := movesPerNode
	if healing := best.Report.Healing; healing != nil { // Moves that have stalled must not hold up the others.
		limit += healing.Stall.Segments
	}
	if r.incoming[best.ID] >= limit {
		return false // it has enough to do; the next plan comes when some of it is done
	}
	r.move(w, best.ID)
	return true
}

// move plans a move, which the rest of the plan then reckons with.
func (r *repairer) move(w want, to atoll.NodeID) {
	m := catalog.Move{Old: w.old, New: to, Why: w.why, Since: r.now.UTC()}
	r.incoming[to]++
	r.changed[w.set.ID] = true
	r.space.addMove(w.set, m)
	r.out.Start = append(r.out.Start, startMove{w.set, m})
}

// nearness counts the nodes of a list in the rack of n, and on its host.
func (r *repairer) nearness(list []atoll.NodeID, n catalog.Node) (near [2]int) {
	for _, id := range list {
		if m := r.st.Nodes[id]; m.Rack == n.Rack {
			if n.Rack != "" {
				near[0]++
			}
			if m.Host == n.Host {
				near[1]++
			}
		}
	}
	return near
}

// better chooses between two nodes that are equally far from the others: the one of
// the set's class, the heir, then the one that is less above the mean use, has less to do, more room,
// and less in common with them.
func (r *repairer) better(w want, stay []atoll.NodeID, a, b catalog.Node) bool {
	if class := w.set.Class; class != "" && (a.Class() == class) != (b.Class() == class) {
		return a.Class() == class
	}
	heir := r.st.Nodes[w.old].Heir
	if heir != 0 && (a.ID == heir) != (b.ID == heir) {
		return a.ID == heir
	}
	shared := func(id atoll.NodeID) (n int) {
		for _, m := range stay {
			n += r.with[[2]atoll.NodeID{min(m, id), max(m, id)}]
		}
		return n
	}
	excess := func(n catalog.Node) int { return int(20 * max(r.space.use(n)-r.space.mean, 0)) }
	return cmp.Or(
		cmp.Compare(excess(a), excess(b)),
		cmp.Compare(r.incoming[a.ID], r.incoming[b.ID]),
		cmp.Compare(int(20*r.space.use(a)), int(20*r.space.use(b))),
		cmp.Compare(shared(a.ID), shared(b.ID)),
		cmp.Compare(mix(int(w.set.ID), a.ID), mix(int(w.set.ID), b.ID)),
	) < 0
}

// use is how much of a node is in use, without what is to go from it.
func use(n catalog.Node) float64 {
	if n.Report.Total <= 0 {
		return 1
	}
	return float64(n.Report.Total-n.Report.Free-n.Report.Stray) / float64(n.Report.Total)
}

// serverSeemsDead reports whether some server has a lease, but has not answered a challenge. Writers then make small sets
// without its nodes. To add one of those to such a set would only have them make another, and roll their segments again.
func serverSeemsDead(st *catalog.State) bool {
	for _, p := range st.Processes {
		if p.Challenged {
			return true
		}
	}
	return false
}
