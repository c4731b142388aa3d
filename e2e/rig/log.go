package rig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
)

// logFile keeps a process's output in a file and its end in memory.
type logFile struct {
	f     *os.File
	mu    sync.Mutex
	end   []byte
	crash string // the first line that reports a panic
}

const logTail = 256 << 10

// Write implements io.Writer.
func (l *logFile) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line := bytes.LastIndexByte(l.end, '\n') + 1 // p may continue one
	l.end = append(l.end, p...)
	if l.crash == "" {
		l.crash = string(crashLine.Find(l.end[line:]))
	}
	if n := len(l.end); n > 2*logTail {
		l.end = append([]byte(nil), l.end[n-logTail:]...)
	}
	return l.f.Write(p)
}

func (l *logFile) tail(lines int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := strings.Split(strings.TrimSpace(string(l.end)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// crashLine matches what Go prints for a panic, also one that was recovered.
var crashLine = regexp.MustCompile(`(?m)^(panic: |fatal error: ).*|.*(assertion failed|panic serving).*`)

// noteExit records an unexpected exit of the process. The caller holds mu.
func (s *Server) noteExit(err error) {
	if !s.ending && s.exit == nil {
		s.exit = fmt.Errorf("server %s ended by itself (%v):\n%s", s.Name, err, s.Tail(60))
	}
}

// ForgetExit clears the recorded exit of a server that was right to refuse to start.
func (s *Server) ForgetExit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.exit = nil
}

// Crashed reports whether the server has panicked or ended by itself, even if it runs again.
func (s *Server) Crashed() error {
	s.mu.Lock()
	err := s.exit
	s.mu.Unlock()
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	if s.log.crash != "" {
		err = errors.Join(err, fmt.Errorf("server %s logged: %s", s.Name, s.log.crash))
	}
	return err
}
