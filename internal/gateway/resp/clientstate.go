package resp

// Names, subscriptions, watched keys, tracked prefixes and the arguments of blocked commands stay after their requests,
// and cannot be dropped. Beyond a small allowance for each connection, all of them together have one limit.

const (
	stateAllowance = 4 << 10

	// These are about what each takes beside the copies of its name.
	subscriptionBytes = 384
	watchBytes        = 96
	blockedArgBytes   = 256

	msgStateLimit = "OOM clients' names, subscriptions, watched keys and blocked commands use all of their memory; end some, or raise --memory"
)

// subscriptionSize returns what a subscription takes: its name is kept for the client, its user and the links.
func subscriptionSize(name []byte) int { return subscriptionBytes + 3*len(name) }

// stateSize returns what arguments take that are kept twice, with an overhead for each.
func stateSize(a [][]byte, overhead int) (n int) {
	for _, p := range a {
		n += 2*len(p) + overhead
	}
	return n
}

// stateBytes returns what the connection keeps.
func (c *conn) stateBytes() int {
	n := len(c.name) + c.subs.bytes + c.watchedBytes()
	if c.wait != nil {
		n += c.wait.bytes
	}
	if c.tracker != nil {
		for _, prefix := range c.tracker.prefixes {
			n += len(prefix)
		}
	}
	return n
}

func (c *conn) watchedBytes() int {
	if len(c.watched) == 0 {
		return 0
	}
	return c.watched[len(c.watched)-1].total
}

// mayKeep reports whether the connection may keep n more bytes, and otherwise answers with an error. Server.stateBytes
// only grows, and is counted again when it reaches the limit. A link stands for clients that their servers have admitted.
func (c *conn) mayKeep(n int) bool {
	if c.stateBytes()+n <= stateAllowance {
		return true
	}
	s, limit := c.l.s, int(c.l.s.caches.share.Ceiling())
	if s.stateBytes+n > limit && !c.link {
		s.stateBytes = 0
		for _, other := range c.l.conns {
			s.stateBytes += other.stateBytes()
		}
		if s.stateBytes+n > limit {
			c.fail(msgStateLimit)
			return false
		}
	}
	s.stateBytes += n
	return true
}
