package stream

import (
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// lookAgain is the pause between the core's searches for a node that could take a silent one's place.
const lookAgain = 50 * time.Millisecond

// nodeView is what the core asks about nodes, which it shares with the other writers of its process.
type nodeView interface {
	// silence returns the time since the node last completed an append of any writer.
	silence(atoll.NodeID) time.Duration
	// replaceable reports whether other nodes can take the place of these at no cost in redundancy or space.
	replaceable([]atoll.NodeID) bool
	// expendable reports whether the node is already known to stall appends, or else creations, and writes can go on
	// without it.
	expendable(node atoll.NodeID, appends bool) bool
	// lastResort reports whether the node is already known to stall, but writes cannot go on without it.
	lastResort(atoll.NodeID) bool
	// siblings reports whether two different nodes belong to one server.
	siblings(a, b atoll.NodeID) bool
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

// patient returns a limit as it is now: twice as long for each segment that was given up as late
// since appends were last quick. Else, when all disks are slow, none would ever be in time.
func (c *writerCore) patient(limit time.Duration) time.Duration { return limit << c.setbacks }

// setBack notes that entries wait for another segment because copies were late.
func (c *writerCore) setBack() { c.setbacks = min(c.setbacks+1, maxSetbacks) }

// inTime notes how long all copies took for a batch, and takes back the patience that it did not need.
// A large batch also earns patience: on full links the next will take as long, and a move would send it twice.
func (c *writerCore) inTime(took time.Duration, blocks atoll.BlockNo) {
	if blocks >= defaultChainBlocks {
		c.setbacks = maxSetbacks
	}
	for c.setbacks > 0 && 4*took < c.cfg.hard<<c.setbacks {
		c.setbacks--
	}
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
			c.setBack()
			c.breakOff()
		}
		return
	}
}

// lateCreates gives up a next segment that takes too long to make.
func (c *writerCore) lateCreates() {
	if s := c.next; c.suspectLate(s, s.created, s.since) == 0 {
		return
	}
	if c.cur == nil {
		c.setBack() // the time that it was given is pause enough
	} else {
		c.backOff()
	}
}

// suspectLate judges the replicas of s that have not answered a request, and returns those that it gives up (W6).
// A request's age alone says nothing, because it includes the queues of a full link or a busy disk.
func (c *writerCore) suspectLate(s *coreSeg, answered uint8, asked time.Duration) (late uint8) {
	age := c.awake - asked
	if age < c.cfg.hard || c.awake < s.lookAt {
		return 0
	}
	s.lookAt = c.awake + lookAgain
	holdsUp := s == c.cur || c.cur == nil
	quick := c.patient(c.cfg.silent)
	if answered != 0 && holdsUp {
		quick = c.patient(c.cfg.hard)
	}
	var stalled, silent uint8
	var longest time.Duration
	for i, node := range s.nodes {
		if answered&(1<<i) != 0 {
			continue
		}
		forwarding, waits := c.forwarding(s, i)
		if waits {
			continue
		}
		ownAge := age - forwarding
		silence := min(c.awake-c.awaitedSince(node, asked, ownAge >= c.cfg.silent)-forwarding, c.cfg.nodes.silence(node))
		longest = max(longest, silence)
		if ownAge < c.patient(c.cfg.hard) && c.cfg.nodes.lastResort(node) {
			continue // The next segment is likely to be on this node too, and would only lengthen its queue.
		}
		stillStalled := silence >= 2*c.cfg.hard && c.cfg.nodes.expendable(node, s == c.cur)
		if silence >= c.cfg.stall || stillStalled {
			stalled |= 1 << i
		} else if min(silence, ownAge) >= quick {
			silent |= 1 << i
		}
	}
	if holdsUp && longest < age {
		c.progressed(c.now - longest)
	}
	late, cause := stalled, errStalled
	if stalled == 0 && silent != 0 && c.cfg.nodes.replaceable(s.pick(silent)) {
		late, cause = silent, atoll.ErrTimeout
	}
	for _, node := range s.pick(late) {
		err := fmt.Errorf("request to node %v unanswered for %v: %w", node, age, cause)
		serverAnswers := slices.ContainsFunc(s.pick(answered), func(id atoll.NodeID) bool { return c.cfg.nodes.siblings(node, id) })
		if _, second := c.serverAwaitedSince(node); stalled != 0 && second && !serverAnswers {
			err = fmt.Errorf("%w: %w", err, errServerStalled)
		}
		c.await(node, asked, !serverAnswers)
		c.suspect(node, err)
	}
	return late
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
