package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	codeClockSkew = "clock-skew"
	fixClockSkew  = `synchronize the clocks, for example with "timedatectl set-ntp true" on each server; deletion by age follows the slowest clock meanwhile`
	// severeSkew is the difference from which the cluster counts as degraded.
	severeSkew = time.Minute

	// A server asks each of the others for its time every compareEvery, and after a failure sooner.
	compareEvery = 30 * time.Second
	compareRetry = 5 * time.Second
)

// clockWatcher compares this server's clock with those of the others. At the leader it also records the cluster's time.
type clockWatcher struct {
	s     *Monitor
	own   clock.Origin // This is the local clock as of the last step.
	peers map[atoll.UUID]peerClock
}

// peerClock is what a server last learned of another's clock.
type peerClock struct {
	origin clock.Origin
	known  bool
	skewed bool      // That server itself reported a skew, which it notices first.
	next   time.Time // It is asked again at this time.
}

func (w *clockWatcher) step(ctx context.Context) {
	s, st := w.s, w.s.cat.State()
	w.compare(ctx, st)
	var origins []clock.Origin
	var others []hostClock
	for id, p := range w.peers {
		if p.known {
			origins, others = append(origins, p.origin), append(others, hostClock{st.Processes[id].Host, p.origin})
		}
	}
	s.cat.Clock().SetPeers(origins)
	problems := skewProblems(hostClock{s.session().Process().Host, s.cat.Clock().Origin()}, others)
	s.mu.Lock()
	s.mu.clocks = problems
	s.mu.Unlock()
	if s.leads() {
		w.record(ctx)
	}
}

// compare asks those servers for their time whose answer is missing or may be out of date. One that does not
// answer keeps its last clock for as long as it runs.
func (w *clockWatcher) compare(ctx context.Context, st *catalog.State) {
	c := w.s.cat.Clock()
	own := c.Origin()
	jumped := own.Sub(w.own).Abs() > clock.MaxSkew // After a suspension, the others' origins have moved too.
	peers, due := map[atoll.UUID]peerClock{}, map[atoll.UUID]bool{}
	for id, p := range st.Processes {
		if p.API == "" || id == w.s.session().ID() {
			continue
		}
		peer := w.peers[id]
		skewed := slices.ContainsFunc(p.Problems, func(q catalog.Problem) bool { return q.Code == codeClockSkew && q.Object == p.Host })
		if jumped || skewed != peer.skewed || !time.Now().Before(peer.next) {
			due[id], peer.skewed, peer.next = true, skewed, time.Now().Add(compareRetry)
		}
		peers[id] = peer
	}
	w.own, w.peers = own, peers
	if len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout/2)
	defer cancel()
	var mu sync.Mutex
	err := w.s.router.PollOthers(ctx, func(p catalog.Process, client *api.Client) error {
		if !due[p.ID] {
			return nil
		}
		ask := func() (time.Time, error) {
			r, err := client.Members.GetLoad(api.Forwarding(ctx), &atollv1.GetLoadRequest{})
			return r.GetTime().AsTime(), err
		}
		if _, err := ask(); err != nil { // The handshake would distort the measurement.
			return err
		}
		origin, err := c.Measure(ask)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			peers[p.ID] = peerClock{origin, true, peers[p.ID].skewed, time.Now().Add(compareEvery)}
		}
		return err
	})
	if err != nil {
		w.s.log.Debug("clocks of some servers not known", "err", err) // Other checks report those servers.
	}
}

// record records the cluster's time, with an event for each jump.
func (w *clockWatcher) record(ctx context.Context) {
	jumped, err := w.s.cat.RecordTime(ctx)
	switch {
	case err != nil:
		w.s.log.Debug("time not recorded", "err", err) // Without a record, deletions only come later.
	case jumped > 0:
		w.s.note(ctx, catalog.Event{Kind: "controller",
			Text: fmt.Sprintf("the cluster was off or its clock jumped ahead by %s; that time does not count for deletion by age", skewText(jumped))})
	case jumped < 0:
		w.s.note(ctx, catalog.Event{Kind: "controller", Level: "warn", Text: "the cluster's slowest clock went back by " + skewText(jumped)})
	}
}

// hostClock is a server's clock with the name of its host.
type hostClock struct {
	host   string
	origin clock.Origin
}

// skewProblems reports this server's clock if it disagrees with the majority, or if there is none, with any other.
func skewProblems(own hostClock, others []hostClock) []catalog.Problem {
	all := []clock.Origin{own.origin}
	for _, o := range others {
		all = append(all, o.origin)
	}
	var found []catalog.Problem
	check := func(against clock.Origin, whose string) {
		if by := own.origin.Sub(against); by.Abs() > clock.MaxSkew {
			found = []catalog.Problem{skewProblem(own.host, by, whose)}
		}
	}
	if majority, agreed := clock.Majority(all); agreed {
		check(majority, "the other servers'")
	} else {
		slices.SortFunc(others, func(a, b hostClock) int { return cmp.Compare(a.host, b.host) })
		for _, o := range others {
			check(o.origin, "that of "+o.host)
		}
	}
	return found
}

func skewProblem(host string, by time.Duration, whose string) catalog.Problem {
	p := catalog.Problem{Code: codeClockSkew, Severity: catalog.SeverityNote, Object: host, Fix: fixClockSkew}
	if by.Abs() >= severeSkew {
		p.Severity = catalog.SeverityDegraded
	}
	how := "ahead of"
	if by < 0 {
		how = "behind"
	}
	p.Text = fmt.Sprintf("the clock of server %s is %s %s %s", host, skewText(by), how, whose)
	return p
}

// skewText rounds a difference of clocks, so that a problem's text does not change with each measurement.
func skewText(d time.Duration) string {
	const day = 24 * time.Hour
	switch d = d.Abs(); {
	case d >= 2*day:
		return fmt.Sprintf("%d days", d.Round(day)/day)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d.Round(time.Hour)/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%d minutes", d.Round(time.Minute)/time.Minute)
	}
	return fmt.Sprintf("%d seconds", d.Round(time.Second)/time.Second)
}
