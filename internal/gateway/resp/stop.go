package resp

import "time"

// stopPatience is how long a server that stops waits for the commands under way.
const stopPatience = 3 * time.Second

// beginStop reads no further request, and ends each connection after the reply that it is owed. Closing immediately
// would lose the element of a pop that is on its way to the disk or from the primary.
func (l *loop) beginStop() {
	l.stop = true
	for _, c := range l.conns {
		c.unblock()
		c.leave()
	}
	l.stopTimer = time.AfterFunc(l.stopPatience, func() { l.post(func() { l.stopPatience = 0 }) })
}

// mayEnd reports whether the loop is stopping and has nothing more to wait for.
func (l *loop) mayEnd() bool {
	if !l.stop {
		return false
	}
	for _, c := range l.conns {
		owesReplies := c.away || c.waitsRemotely() || c.sent < c.end() || c.long.going != nil
		if owesReplies && l.stopPatience > 0 {
			return false
		}
	}
	l.stopTimer.Stop()
	return true
}
