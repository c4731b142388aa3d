package stream

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// pollEvery is the minimum interval between polls of nearly full nodes, for each pollPer bytes of their
	// disks: a large disk fills more slowly, and its answer costs more.
	pollEvery = 50 * time.Millisecond
	pollPer   = 8 << 30
	// pollNodes is how many nodes are asked, those with most free space.
	pollNodes = 8
	// pollTimeout bounds the wait for a node's answer. For pollTrusted, that answer overrides the node's report in the
	// catalog, which may be older.
	pollTimeout = 250 * time.Millisecond
	pollTrusted = 2 * time.Second
	// createTime is the assumed delay between Account and the segment's creation on its node.
	createTime = 50 * time.Millisecond
)

// NodeSpace is the space of one node in bytes.
type NodeSpace struct {
	ID    atoll.NodeID
	Total int64
	Free  int64 // Free is the space above the reserve that users must leave, and negative inside it.

	DiskClass string
}

// tight reports whether the node may be full before its next report arrives.
func (s NodeSpace) tight() bool { return s.Total > 0 && s.Free < s.Total/8 }

// spaceView estimates the free space of nodes: the newest report or answer, less what
// this process has taken since.
type spaceView struct {
	kick chan struct{} // kick wakes the poller.
	mu   struct {
		sync.Mutex
		nodes  map[atoll.NodeID]*spaceEstimate
		polled time.Time     // polled is when the last polling round began.
		done   chan struct{} // done is closed when the next round has ended.
	}
}

type spaceEstimate struct {
	report   catalog.NodeReport // This is the last report seen.
	free     int64              // free is NodeSpace.Free at the time when taken equalled base.
	taken    int64              // taken is the bytes that this process has allocated, less those it has freed.
	base     int64
	answered time.Time
	recent   []spaceChange // The oldest entry comes first.
}

// spaceChange records that this process created or removed a segment on a node.
type spaceChange struct {
	at    time.Time
	bytes int64
}

// take notes that bytes were taken, or given back if negative.
func (e *spaceEstimate) take(bytes int64, now time.Time) {
	e.taken += bytes
	for len(e.recent) > 0 && now.Sub(e.recent[0].at) > pollTimeout+createTime {
		e.recent = e.recent[1:]
	}
	e.recent = append(e.recent, spaceChange{now, bytes})
}

// correct adjusts the estimate to the free space that the node had some time after asked. That figure may or
// may not include the segments created or removed around then, so the estimate changes as little as possible.
func (e *spaceEstimate) correct(free int64, asked time.Time) {
	low, high := free, free
	for _, t := range e.recent {
		if t.bytes > 0 && asked.Sub(t.at) < createTime {
			low -= t.bytes
		} else if t.bytes < 0 && !t.at.Before(asked) {
			high -= t.bytes
		}
	}
	e.free, e.base = min(max(e.free-(e.taken-e.base), low), high), e.taken
}

func (v *spaceView) init() {
	v.kick = make(chan struct{}, 1)
	v.mu.nodes = make(map[atoll.NodeID]*spaceEstimate)
	v.mu.done = make(chan struct{})
}

// usable returns a node's NodeSpace.Free. A node that says it is full although its
// numbers show space has had a write refused by its disk.
func usable(total, free int64, full bool) int64 {
	free -= atoll.ReservesFor(total).Users
	if full && free > 2*atoll.SegmentFor(total).Bytes() {
		return -atoll.ReservesFor(total).Users
	}
	return free
}

// of returns the space of a node. v.mu is held.
func (v *spaceView) of(rec *catalog.Node, now time.Time) NodeSpace {
	e, r := v.mu.nodes[rec.ID], &rec.Report
	if e == nil {
		e = &spaceEstimate{}
		v.mu.nodes[rec.ID] = e
	}
	if !r.At.Equal(e.report.At) || r.Free != e.report.Free || r.Full != e.report.Full || r.Total != e.report.Total {
		if now.Sub(e.answered) > pollTrusted || r.Total != e.report.Total {
			e.free, e.base = usable(r.Total, r.Free, r.Full), e.taken
		}
		e.report = *r
	}
	return NodeSpace{ID: rec.ID, Total: r.Total, Free: e.free - (e.taken - e.base), DiskClass: rec.Class()}
}

// Space returns the space of the nodes that take segments and have reported, most free first. It does not
// wait. It follows this process's segments immediately, and those of others within a second, sooner when
// space is short.
func (n *Nodes) Space() []NodeSpace {
	list, due := n.estimate()
	if len(due) > 0 {
		n.kickPoll()
	}
	return list
}

// RefreshSpace returns when Space is as recent as it can be, for a caller that is about
// to refuse something for lack of it. It waits for half a second at most.
func (n *Nodes) RefreshSpace(ctx context.Context) {
	n.space.mu.Lock()
	done := n.space.mu.done
	n.space.mu.Unlock()
	if _, due := n.estimate(); len(due) == 0 {
		return
	}
	n.kickPoll()
	select {
	case <-done:
	case <-ctx.Done():
	case <-n.ctx.Done():
	}
}

// Account notes that this process took bytes on each node of a copyset, or gave them
// back if negative.
func (n *Nodes) Account(set atoll.CopysetID, bytes int64) {
	st, now := n.catalog.State(), time.Now()
	n.space.mu.Lock()
	defer n.space.mu.Unlock()
	for _, id := range st.Copysets[set].Nodes {
		if rec, ok := st.Nodes[id]; ok {
			n.space.of(&rec, now) // A report that has already arrived predates this change.
			n.space.mu.nodes[id].take(bytes, now)
		}
	}
}

// estimate returns the list for Space, and the nodes that it is time to poll.
func (n *Nodes) estimate() (list, due []NodeSpace) {
	st, now := n.catalog.State(), time.Now()
	list = make([]NodeSpace, 0, len(st.Nodes))
	n.space.mu.Lock()
	for _, rec := range st.Nodes {
		if rec.State == catalog.NodeActive && rec.Up && !rec.Report.ReadOnly && rec.Report.Total > 0 {
			list = append(list, n.space.of(&rec, now))
		}
	}
	age := now.Sub(n.space.mu.polled)
	n.space.mu.Unlock()
	slices.SortFunc(list, func(a, b NodeSpace) int { return cmp.Or(cmp.Compare(b.Free, a.Free), cmp.Compare(a.ID, b.ID)) })
	for _, group := range n.SpaceGroups(list) {
		last := group[min(len(group), atoll.MaxCopies)-1]
		if every := min(pollEvery*time.Duration(max(last.Total/pollPer, 1)), time.Second); !last.tight() || age < every {
			continue
		}
		for _, s := range group[:min(len(group), pollNodes)] {
			if !slices.Contains(due, s) {
				due = append(due, s)
			}
		}
	}
	return list, due
}

// minSpace returns the space of the fullest of some nodes; zeros if none has reported.
func (n *Nodes) minSpace(ids []atoll.NodeID) (fullest NodeSpace) {
	for _, s := range n.Space() {
		if slices.Contains(ids, s.ID) {
			fullest = s
		}
	}
	return fullest
}

func (n *Nodes) kickPoll() {
	select {
	case n.space.kick <- struct{}{}:
	default:
	}
}

// runPolls polls the nodes' free space on demand.
func (n *Nodes) runPolls() {
	for {
		select {
		case <-n.space.kick:
		case <-n.ctx.Done():
			return
		}
		if _, due := n.estimate(); len(due) > 0 {
			var wg sync.WaitGroup
			begun := time.Now()
			for _, s := range due {
				wg.Go(func() { n.poll(s) })
			}
			wg.Wait()
			n.space.mu.Lock()
			n.space.mu.polled = begun
			n.space.mu.Unlock()
		}
		n.space.mu.Lock()
		close(n.space.mu.done)
		n.space.mu.done = make(chan struct{})
		n.space.mu.Unlock()
	}
}

// poll asks one node. Without an answer the estimate stands.
func (n *Nodes) poll(s NodeSpace) {
	node, err := n.Node(s.ID)
	if suspect, _ := n.doubt(s.ID, time.Now(), Ordinary); err != nil || suspect {
		return
	}
	asked := time.Now()
	ctx, cancel := context.WithTimeout(n.ctx, pollTimeout)
	defer cancel()
	st, err := node.Stat(ctx)
	if err != nil || st.Total < s.Total {
		return
	}
	sharers := st.Total / s.Total // Nodes on one file system each report their part of it.
	n.space.mu.Lock()
	defer n.space.mu.Unlock()
	e := n.space.mu.nodes[s.ID]
	e.correct(usable(s.Total, st.Free/sharers, st.Full), asked)
	e.answered = time.Now()
}
