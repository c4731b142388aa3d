package resp

import "time"

// Idle does what the server would if nothing happened for long.
func (s *Server) Idle() {
	done := make(chan struct{})
	if s.l.post(func() { s.reap(time.Now().Add(2 * idleAfter)); close(done) }) {
		<-done
	}
}
