package controller

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A medium's primary follows its clients. All times are multiples of one delay, the setting follow-after.
//
//	O4  A medium moves to another server whose clients, in every sample for the delay, have sent
//	    it busyRate requests a second, and dominance times as many as all other clients together.
//	O5  Each time that a medium leaves a server, that server waits four times as long before the
//	    next time, up to 64 delays. It forgets this forgetDelays after the last time.
//	O6  A medium that was moved on request stays, until no sample has met O4 for holdDelays.
//	O7  A medium follows only between two healthy servers.
const (
	busyRate      = 20
	dominance     = 10
	maxDepartures = 3
	forgetDelays  = 360
	holdDelays    = 60
)

// Demand is one sample of a medium's requests.
type Demand struct {
	From, To time.Time
	// Requests counts by the member name of the clients' server. The primary itself has the empty name.
	Requests map[string]int64
}

// soleBusy returns the other server that has the only busy clients, or "" if there is none.
func (d Demand) soleBusy() string {
	var total int64
	for _, n := range d.Requests {
		total += n
	}
	for member, n := range d.Requests {
		if n > 0 && float64(n) >= busyRate*d.To.Sub(d.From).Seconds() && n >= dominance*(total-n) {
			return member
		}
	}
	return ""
}

// Following is what one server remembers of a medium for O4 to O6. The zero value remembers nothing.
type Following struct {
	busy       string    // This server has had the only busy clients in the latest samples.
	since      time.Time // The first of those samples began at this time.
	held       time.Time // The hold of O6 was last renewed at this time.
	departures int
	departed   time.Time
}

// Observe adds a sample. It returns the member name of the server to move the medium to, or "".
func (f Following) Observe(d Demand, delay time.Duration) (next Following, to string) {
	if d.To.Sub(f.departed)/forgetDelays >= delay {
		f.departures, f.departed = 0, time.Time{}
	}
	if d.To.Sub(f.held)/holdDelays >= delay {
		f.held = time.Time{}
	}
	busy, since := d.soleBusy(), d.From
	if busy == f.busy {
		since = f.since
	}
	f.busy, f.since = "", time.Time{}
	switch {
	case busy == "":
	case !f.held.IsZero():
		f.held = d.To
	case d.To.Sub(since)>>(2*f.departures) >= delay:
		return f, busy // If the move is refused, the wait starts over.
	default:
		f.busy, f.since = busy, since
	}
	return f, ""
}

// Departed notes that the medium has followed its clients to another server (O5).
func (f Following) Departed(now time.Time) Following {
	f.departures, f.departed = min(f.departures+1, maxDepartures), now
	return f
}

// Held notes that the medium was moved to this server on request (O6).
func (f Following) Held(now time.Time) Following {
	f.held = now
	return f
}

// FollowTarget returns the server with a member name, if a medium may follow its clients there from here (O7).
func FollowTarget(st *catalog.State, here atoll.UUID, member string, rec catalog.Medium) (to catalog.Process, ok bool) {
	for _, p := range st.Processes {
		if p.Member == member && !p.Started.Before(to.Started) { // A restarted server has two records for a moment.
			to = p
		}
	}
	hasKey := !rec.Encrypted() || slices.Contains(to.Keys, rec.Key.KeyID())
	capable := hasKey && isGateway(to)
	return to, capable && to.ID != here && !leaving(st, to) && healthy(st, to) && healthy(st, st.Processes[here])
}

// healthy reports whether a server is running, has no broken link or critical problem, and can write to its disks.
func healthy(st *catalog.State, p catalog.Process) bool {
	for _, other := range st.Processes {
		if other.Responsive() && !p.Linked(&other) {
			return false
		}
	}
	critical := slices.ContainsFunc(p.Problems, func(x catalog.Problem) bool { return x.Severity == catalog.SeverityCritical })
	return p.Responsive() && !critical && cramped(st, p.ID) == 0
}
