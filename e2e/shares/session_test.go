package shares_test

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// session is a client program that stays connected, and reads commands from its standard input.
type session struct {
	t     *testing.T
	input io.Writer
	log   string
	seen  int           // So many bytes of the log are from earlier commands.
	limit time.Duration // limit bounds the wait for an answer.
}

func (h *host) startSession(program string) *session {
	return startSession(h.t, h.command(h.t.Context(), "exec stdbuf -o0 "+program))
}

// startSession starts a command that has the test's context.
func startSession(t *testing.T, cmd *exec.Cmd) *session {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	input, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // The process was killed.
	return &session{t: t, input: input, log: log.Name(), limit: patience}
}

func (s *session) send(format string, args ...any) {
	_, err := fmt.Fprintf(s.input, format+"\n", args...)
	must(s.t, err)
}

// expect waits for some words, and returns all output since the last call.
func (s *session) expect(words string) (output string) {
	s.t.Helper()
	within(s.t, s.limit, "the output of a client", func() error {
		text, err := os.ReadFile(s.log)
		must(s.t, err)
		if output = string(text[s.seen:]); !strings.Contains(output, words) {
			return fmt.Errorf("no %q in %q", words, output)
		}
		return nil
	})
	s.seen += len(output)
	return output
}
