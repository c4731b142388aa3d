package controller

import (
	"cmp"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Which server is to have a medium open. It is where it was asked for, unless that server
// has much more to do than another, so that owners do not move for little:
//
//	O1  Gateways get them. Those that are about to stop, in maintenance, or worse connected
//	    than another, get none, and those whose own disks are all full only when all are like that.
//	O2  A server has too much when its media get more than twice as many requests a second
//	    as those of the least busy one, and evenWork more.
//	O3  When that lasts, the server gives up one medium: the one after whose move the busier
//	    of the two has least to do, and only if that is less than worthPart of what it was.
const (
	gatewayRole = "gateway"

	evenWork  = 2000
	worthPart = 0.7
)

// Place chooses who is to open a medium that was asked for at the server here: that one, or
// one with much less to do (O1, O2).
func Place(st *catalog.State, here atoll.UUID) atoll.UUID {
	best, ok := Heir(st, here, nil)
	own, known := st.Processes[here]
	if !ok || known && !leaving(st, own) && (cramped(st, here) <= cramped(st, best.ID)) && !tooMuch(own.Duty.Work, best.Duty.Work) {
		return here
	}
	return best.ID
}

// Heir chooses who is to have a medium that the server here gives up: the other one with
// least to do; false if there is none. more is the work that others have been given since
// they told of theirs.
func Heir(st *catalog.State, here atoll.UUID, more map[atoll.UUID]int64) (catalog.Process, bool) {
	var all []catalog.Process
	links := st.Links()
	for _, p := range st.Processes {
		if links.Outranked(p.ID) {
			continue
		}
		if p.ID != here && p.API != "" && p.Wire != "" && !leaving(st, p) && isGateway(p) {
			all = append(all, p)
		}
	}
	if len(all) == 0 {
		return catalog.Process{}, false
	}
	return slices.MinFunc(all, func(a, b catalog.Process) int {
		return cmp.Or(cmp.Compare(cramped(st, a.ID), cramped(st, b.ID)), cmp.Compare(a.Duty.Work+more[a.ID], b.Duty.Work+more[b.ID]),
			cmp.Compare(a.ID.String(), b.ID.String()))
	}), true
}

// leaving reports whether a server is about to stop, or may do so at any time (O1).
func leaving(st *catalog.State, p catalog.Process) bool {
	return p.Duty.Leaving || st.Maintenance.Has(p.Host)
}

// cramped is 1 for a server with disks of which none takes anything, else 0.
func cramped(st *catalog.State, id atoll.UUID) int {
	disks, room := 0, 0
	for _, n := range st.Nodes {
		if n.Process != id || !n.Up || n.State != catalog.NodeActive {
			continue
		}
		disks++
		if !n.Report.Full && !n.Report.ReadOnly && !n.Report.Silent {
			room++
		}
	}
	if disks > 0 && room == 0 {
		return 1
	}
	return 0
}

func tooMuch(work, least int64) bool { return work > 2*least+evenWork }

// Uneven finds the busiest server and the one that could take something off it, if the first
// has too much to do (O2).
func Uneven(st *catalog.State) (from, to catalog.Process, ok bool) {
	for _, p := range st.Processes {
		if p.API != "" && (p.Duty.Work > from.Duty.Work || p.Duty.Work == from.Duty.Work && p.ID.String() > from.ID.String()) {
			from = p
		}
	}
	to, ok = Heir(st, from.ID, nil)
	return from, to, ok && cramped(st, to.ID) == 0 && tooMuch(from.Duty.Work, to.Duty.Work)
}

// Lighter chooses which medium is to go from a server to another (O3): its place in work,
// which is what each of the media takes of the first; -1 if it is not worth it.
func Lighter(from, to int64, work []int64) int {
	best, least := -1, int64(float64(from)*worthPart)
	for i, w := range work {
		if busier := max(from-w, to+w); w > 0 && busier < least {
			best, least = i, busier
		}
	}
	return best
}
