package stream

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// lookAgain is the pause between the core's judgements of the replicas that it waits for.
const lookAgain = 50 * time.Millisecond

// nodeView is what the core asks about nodes, which it shares with the other writers of its process.
type nodeView interface {
	pacing
	// sinceAppend returns the time since the node last completed an append of any writer.
	sinceAppend(atoll.NodeID) time.Duration
	// replaceable reports whether other nodes can take the place of these at no cost in redundancy or space.
	replaceable([]atoll.NodeID) bool
	// expendable reports whether the node is already known to stall appends, or else creations, and writes can go on
	// without it.
	expendable(node atoll.NodeID, appends bool) bool
	// needed reports whether writes cannot go on without these nodes.
	needed([]atoll.NodeID) bool
	// siblings reports whether two different nodes belong to one server.
	siblings(a, b atoll.NodeID) bool
	// silentSiblings returns the other nodes of a node's server that have completed no append just now.
	silentSiblings(atoll.NodeID) []atoll.NodeID
	// forwarding returns how long a replica has waited for another to forward a batch, and whether it still does.
	forwarding(batch uint64, replica int) (d time.Duration, waits bool)
}

// tick looks for what is late.
func (c *writerCore) tick(ev event) {
	c.commit() // what waited for the lease
	if c.cur != nil && c.inflight > 0 {
		c.lateAppends()
	}
	if c.short() && ev.whole && c.now-c.cur.opened > shortRoll {
		c.rolling = c.cur // nodes are back: have all copies again
	}
	if c.next != nil && c.next.state == segCreating {
		c.lateCreates()
	}
}

// short reports whether the current segment has too few copies.
func (c *writerCore) short() bool { return c.cur != nil && len(c.cur.nodes) < c.cfg.copies }

// keepMinimum lets no batch go to a segment that was placed before the minimum of replicas rose, or a host joined.
func (c *writerCore) keepMinimum() {
	if c.cur != nil && c.belowMinimum(c.cur) {
		c.rolling = c.cur
	}
	if c.next != nil && c.next.state != segRegistering && c.belowMinimum(c.next) {
		c.abandonNext()
	}
}

func (c *writerCore) belowMinimum(s *coreSeg) bool {
	return len(s.nodes) < c.cfg.minCopies || s.fewHosts
}

// lateAppends gives up the current segment if a replica is too late with the oldest batch that it lacks.
func (c *writerCore) lateAppends() {
	s := c.cur
	for no := c.firstNo; no < c.firstNo+uint64(c.inflight); no++ {
		b := c.batch(no)
		if b.durable == s.all() {
			continue
		}
		if late := c.suspectLate(s, b.durable, b.sent); late != 0 {
			s.unsure |= late
			c.breakOff()
		}
		return
	}
}

// lateCreates gives up a next segment that takes too long to make. If entries wait, that was pause enough.
func (c *writerCore) lateCreates() {
	if s := c.next; c.suspectLate(s, s.created, s.since) != 0 && c.cur != nil {
		c.backOff()
	}
}

// suspectLate judges the replicas of s that have not answered a request, and returns those that it gives up (W6). It
// gives up none if the next segment would be on the same nodes, where it would only lengthen the queue (W7).
func (c *writerCore) suspectLate(s *coreSeg, answered uint8, asked time.Duration) (late uint8) {
	age := c.awake - asked
	if age < briefSilence || c.awake < s.lookAt {
		return 0
	}
	s.lookAt = c.awake + lookAgain
	stalled, slow := c.judge(s, answered, asked)
	if age >= wire.MaxQueueTime { // The request itself may be stuck, at a node that completes others.
		c.reportLate(s, s.all()&^answered, answered, asked, atoll.ErrTimeout)
		return s.all() &^ answered
	}
	if stalled == 0 {
		return c.replaceSlow(s, slow, answered, asked)
	}
	ending := c.head == c.tail && (c.closing || c.rolling == s)
	if ending || !c.cfg.nodes.needed(s.pick(stalled)) {
		c.reportLate(s, stalled, answered, asked, errStalled)
		return stalled
	}
	if c.awake >= s.reportAt {
		s.reportAt = c.awake + c.cfg.stall
		for _, node := range s.pick(stalled) {
			c.emit(effect{kind: fxSuspect, node: node, err: c.lateError(s, node, answered, asked, errStalled)})
		}
	}
	return 0
}

// replaceSlow gives up the slow replicas if other nodes can take their place, and returns them. Once two nodes of a
// server have been late, its other silent ones are not tried in turn.
func (c *writerCore) replaceSlow(s *coreSeg, slow, answered uint8, asked time.Duration) uint8 {
	var siblings []atoll.NodeID
	for _, node := range s.pick(slow) {
		if _, second := c.serverAwaitedSince(node); second && !c.serverAnswers(s, node, answered) {
			siblings = append(siblings, c.cfg.nodes.silentSiblings(node)...)
		}
	}
	if slow == 0 || !c.cfg.nodes.replaceable(append(s.pick(slow), siblings...)) {
		return 0
	}
	for _, node := range siblings {
		c.emit(effect{kind: fxSuspect, node: node, err: fmt.Errorf("other nodes of its server are late: %w", atoll.ErrTimeout)})
	}
	c.reportLate(s, slow, answered, asked, atoll.ErrTimeout)
	return slow
}

// judge returns the replicas that are silent and not excused: the stalled ones, for which writes should not wait, and
// the slow ones, whose place another node may take. Entries do not time out while all are excused.
func (c *writerCore) judge(s *coreSeg, answered uint8, asked time.Duration) (stalled, slow uint8) {
	age, holdsUp := c.awake-asked, s == c.cur || c.cur == nil
	var longest, overdue time.Duration
	for i, node := range s.nodes {
		if answered&(1<<i) != 0 {
			continue
		}
		forwarding, waits := c.forwarding(s, i)
		if waits {
			continue
		}
		ownAge := age - forwarding
		silence := min(c.awake-c.awaitedSince(node, asked, ownAge >= siblingWait)-forwarding, c.cfg.nodes.silence(node))
		limit, compared := excused(c.cfg.nodes, s.nodes, i, answered, silence)
		longest, overdue = max(longest, silence), max(overdue, silence-max(limit-c.cfg.stall, 0))
		switch {
		case silence < limit:
		case silence >= c.cfg.stall || silence >= 2*briefSilence && c.cfg.nodes.expendable(node, s == c.cur):
			stalled |= 1 << i
		case compared && holdsUp && min(silence, ownAge) >= briefSilence:
			slow |= 1 << i
		}
	}
	if holdsUp && longest < age {
		c.progressed(c.now - longest)
	}
	if holdsUp && overdue < longest {
		c.grace = max(c.grace, c.now-overdue+c.cfg.timeout)
	}
	return stalled, slow
}

// reportLate suspects the replicas in a mask, which gives up a next segment on them.
func (c *writerCore) reportLate(s *coreSeg, late, answered uint8, asked time.Duration, cause error) {
	for _, node := range s.pick(late) {
		err := c.lateError(s, node, answered, asked, cause)
		c.await(node, asked, !c.serverAnswers(s, node, answered))
		c.suspect(node, err)
	}
}

// lateError describes a late node. It blames the server if this is the second of its nodes to stall.
func (c *writerCore) lateError(s *coreSeg, node atoll.NodeID, answered uint8, asked time.Duration, cause error) error {
	err := fmt.Errorf("request to node %v unanswered for %v: %w", node, c.awake-asked, cause)
	if _, second := c.serverAwaitedSince(node); errors.Is(cause, errStalled) && second && !c.serverAnswers(s, node, answered) {
		return fmt.Errorf("%w: %w", err, errServerStalled)
	}
	return err
}

// serverAnswers reports whether a replica on another node of the same server has answered.
func (c *writerCore) serverAnswers(s *coreSeg, node atoll.NodeID, answered uint8) bool {
	return slices.ContainsFunc(s.pick(answered), func(id atoll.NodeID) bool { return c.cfg.nodes.siblings(node, id) })
}

// forwarding is that of nodeView, for the oldest request that a replica has not answered. There must be one.
func (c *writerCore) forwarding(s *coreSeg, replica int) (d time.Duration, waits bool) {
	if s != c.cur {
		return 0, false
	}
	no := c.firstNo
	for c.batch(no).durable&(1<<replica) != 0 {
		no++
	}
	return c.cfg.nodes.forwarding(no, replica)
}

// pick returns the nodes of the replicas in a mask.
func (s *coreSeg) pick(mask uint8) (ids []atoll.NodeID) {
	for i, id := range s.nodes {
		if mask&(1<<i) != 0 {
			ids = append(ids, id)
		}
	}
	return ids
}
