package chaos

import (
	"errors"
	"fmt"
	"regexp"
)

// crashLine matches what Go prints for a panic, also one that was recovered.
var crashLine = regexp.MustCompile(`(?m)^(panic: |fatal error: ).*|.*(assertion failed|panic serving).*`)

// noteExit keeps an end of the process that nobody asked for. The caller holds mu.
func (s *Server) noteExit(err error) {
	if !s.ending && s.exit == nil {
		s.exit = fmt.Errorf("server %s ended by itself (%v):\n%s", s.Name, err, s.Tail(60))
	}
}

// forgetExit excuses such an end: the server was right to refuse to start.
func (s *Server) forgetExit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.exit = nil
}

// Crashes reports the servers that have panicked or ended by themselves, even if
// they run again.
func (c *Cluster) Crashes() error {
	var errs []error
	for _, s := range c.Servers {
		s.mu.Lock()
		errs = append(errs, s.exit)
		s.mu.Unlock()
		s.log.mu.Lock()
		if s.log.crash != "" {
			errs = append(errs, fmt.Errorf("server %s logged: %s", s.Name, s.log.crash))
		}
		s.log.mu.Unlock()
	}
	return errors.Join(errs...)
}
