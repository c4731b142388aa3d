package resp

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Idle does what the server would if nothing happened for long.
func (s *Server) Idle() {
	done := make(chan struct{})
	if s.l.post(func() { s.reap(time.Now().Add(2 * idleAfter)); close(done) }) {
		<-done
	}
}

// EndWaits ends all waits for memory as their deadline would.
func (s *Server) EndWaits() {
	s.l.post(func() {
		for _, c := range s.l.conns {
			if c.mem.stop != nil {
				c.mem.stop()
			}
		}
	})
}

// Pressure acts as if requests had waited for a share for another second.
func (s *Server) Pressure(share *budget.Share) {
	s.l.post(func() {
		for _, c := range s.l.conns {
			c.mem.looked = time.Time{}
		}
		s.l.evictStalled(share)
	})
}

// eachConn calls fn in the loop for every connection, and waits for that.
func (s *Server) eachConn(fn func(*conn)) {
	done := make(chan struct{})
	if s.l.post(func() {
		defer close(done)
		for _, c := range s.l.conns {
			fn(c)
		}
	}) {
		<-done
	}
}

// RequestBuffers returns the capacity of all buffers for requests.
func (s *Server) RequestBuffers() (n int) {
	s.eachConn(func(c *conn) {
		if n += cap(c.parser.rest); c.far != nil {
			n += cap(c.far.request)
		}
	})
	return n
}

// Progress acts as if every client had just taken some of its replies.
func (s *Server) Progress() { s.eachConn(func(c *conn) { c.mem.idle = 0 }) }

// PausedJobs returns how many scripts are under way.
func (s *Server) PausedJobs() int {
	n := make(chan int, 1)
	if !s.l.post(func() { n <- len(s.l.jobs.paused) }) {
		return 0
	}
	return <-n
}

// Usage returns the fewest arguments that the documented syntax of each command allows, with its name.
func Usage() map[string]int {
	var least func(arg argument) int
	least = func(arg argument) (n int) {
		var parts []int
		for _, part := range arg.parts {
			parts = append(parts, least(part))
			n += least(part)
		}
		switch {
		case arg.optional:
			return 0
		case arg.kind == "oneof":
			n = slices.Min(parts)
		case arg.kind != "block" && arg.kind != "pure-token":
			n = 1
		}
		return n + min(len(arg.token), 1)
	}
	all := map[string]int{}
	eachCommandDoc(func(name string, doc commandDoc) {
		all[name] = 1 + least(argument{kind: "block", parts: parseSyntax(doc.syntax)})
	})
	return all
}

// AgeClients makes all connections an hour older.
func (s *Server) AgeClients() { s.eachConn(func(c *conn) { c.born = c.born.Add(-time.Hour) }) }

// TrackedBytes returns what the keys take that are remembered for clients.
func (s *Server) TrackedBytes() int {
	n := make(chan int, 1)
	if !s.l.post(func() { n <- s.l.tracking.bytes }) {
		return 0
	}
	return <-n
}

// Lapse acts as if the server could not answer for its databases for a moment.
func (s *Server) Lapse() {
	s.l.post(func() {
		for _, on := range s.l.tracking.dbs {
			on.lose()
		}
	})
}

// IdleAround acts as if no database had been used for long before fn.
func (s *Server) IdleAround(fn func()) {
	s.eachConn(func(*conn) {
		for _, o := range s.dbs {
			o.used = time.Time{}
		}
	})
	fn()
	s.eachConn(func(*conn) { s.reap(time.Now()) })
}

// Holds reports whether the server keeps a database open.
func (s *Server) Holds(d *db.DB) (held bool) {
	s.eachConn(func(*conn) {
		for _, o := range s.dbs {
			held = held || o.DB == d
		}
	})
	return held
}

// FillScriptCache acts as if there were no room for another script.
func (s *Server) FillScriptCache() {
	s.eachConn(func(*conn) { s.scripts.bytes = s.caches.textLimit() })
}

// ForgetScripts acts as if the cache of scripts had overflowed.
func (s *Server) ForgetScripts() { s.eachConn(func(*conn) { s.scripts.flush() }) }

// Sealed returns a payload of our own format with its checksum.
func Sealed(body string) string { return string(sealed([]byte(body))) }

// StopPatiently lets Close wait for the commands under way however slow the machine is.
func (s *Server) StopPatiently() { s.l.post(func() { s.l.stopPatience = time.Hour }) }

// SetRoundBudget sets how long a round runs commands on data.
func (s *Server) SetRoundBudget(length time.Duration) {
	_, _ = inLoop(s.running, s, func() bool { s.l.backlog.budget = length; return true })
}

// SetSlices sets how long a job runs before each pause. It also keeps the speed of the machine from ending rounds.
func (s *Server) SetSlices(length time.Duration) {
	s.SetRoundBudget(time.Hour)
	_, _ = inLoop(s.running, s, func() bool { s.l.jobs.firstSlice, s.l.jobs.laterSlice = length, length; return true })
}

// Pauses returns how often jobs have paused.
func (s *Server) Pauses() int {
	n, _ := inLoop(s.running, s, func() int { return s.l.jobs.pauses })
	return n
}

// HoldJob calls start, and keeps the next job that pauses from going on until release is called.
func (s *Server) HoldJob(start func()) (release func()) {
	held, released := make(chan *job), make(chan struct{})
	var look func()
	look = func() {
		if i := slices.IndexFunc(s.l.jobs.paused, (*job).runnable); i >= 0 {
			s.l.jobs.paused[i].working = released
			held <- s.l.jobs.paused[i]
		} else {
			s.l.post(look)
		}
	}
	s.l.post(look)
	start()
	select {
	case j := <-held:
		return func() { close(released); s.l.post(func() { j.working = nil }) }
	case <-time.After(time.Minute):
		panic("no job has paused")
	}
}

// Block keeps the loop busy until release is called.
func (s *Server) Block() (release func()) {
	blocked, released := make(chan struct{}), make(chan struct{})
	s.l.post(func() { close(blocked); <-released })
	<-blocked
	return func() { close(released) }
}

// Streams returns how many replies are being sent in parts, and the largest output that a connection has in memory.
func (s *Server) Streams() (n, buffered int) {
	s.eachConn(func(c *conn) {
		if buffered = max(buffered, c.buffered()); c.long.going != nil {
			n++
		}
	})
	return n, buffered
}

// RestartWithFault makes the blocked clients start over, and their commands panic.
func (s *Server) RestartWithFault() {
	s.eachConn(func(c *conn) {
		if c.wait != nil {
			c.wait.again = func() { panic("fault") }
			c.startOver()
		}
	})
}

// WakeBlocked makes the loop look at the databases of blocked clients.
func (s *Server) WakeBlocked() {
	s.eachConn(func(c *conn) {
		if c.wait != nil {
			s.l.blocked[c.wait.db].woken = true
		}
	})
}

// StartingOver returns how many blocked clients have yet to start over.
func (s *Server) StartingOver() (n int) {
	s.eachConn(func(c *conn) {
		if c.wait != nil && c.wait.startsOver {
			n++
		}
	})
	return n
}

// Away returns how many clients are away.
func (s *Server) Away() (n int) {
	s.eachConn(func(c *conn) {
		if c.away {
			n++
		}
	})
	return n
}

// Posted returns how many functions wait for the loop.
func (s *Server) Posted() int {
	s.l.posted.Lock()
	defer s.l.posted.Unlock()
	return len(s.l.posted.list)
}
