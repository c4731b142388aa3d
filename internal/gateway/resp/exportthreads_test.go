package resp

import "golang.org/x/sys/unix"

// ThreadWork counts what has left the loop's own path.
type ThreadWork struct{ Reads, Commands, Writes int64 }

// ThreadWork returns the counts since its last call.
func (s *Server) ThreadWork() ThreadWork {
	work, _ := inLoop(s.running, s, func() ThreadWork {
		t := &s.l.threads
		defer func() { t.reads, t.commands, t.writes = 0, 0, 0 }()
		return ThreadWork{t.reads, t.commands, t.writes}
	})
	return work
}

// Unread returns how many sockets have input. The loop must be blocked.
func (s *Server) Unread() (sockets int) {
	for _, c := range s.l.conns {
		if n, _ := unix.IoctlGetInt(c.fd, unix.SIOCINQ); n > 0 {
			sockets++
		}
	}
	return sockets
}

// WarmUp makes the databases forget slow reads, which a busy machine causes.
func (s *Server) WarmUp() {
	_, _ = inLoop(s.running, s, func() bool {
		for _, o := range s.dbs {
			for s.l.enter(o.DB) && s.l.tx.Cold() {
			}
		}
		return true
	})
}

// ParallelCommands returns the names of the commands that may run in parallel.
func ParallelCommands() (names []string) {
	table, _ := commandTable()
	for name, cmd := range table {
		if cmd.mayRunInParallel() {
			names = append(names, name)
		}
	}
	return names
}
