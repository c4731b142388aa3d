package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// openTerminal returns both ends of a terminal of 80 columns.
func openTerminal(t *testing.T) (master, terminal *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	must(t, err)
	fd := int(master.Fd())
	must(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	must(t, unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 80}))
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	must(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	must(t, err)
	return master, terminal
}

// onTerminal starts the program on a terminal. wait returns once all its output is in the buffer.
func onTerminal(t *testing.T, env []string, args ...string) (cmd *exec.Cmd, output *syncBuffer, wait func()) {
	t.Helper()
	master, terminal := openTerminal(t)
	defer terminal.Close()
	cmd, output = exec.CommandContext(t.Context(), atollPath, args...), new(syncBuffer)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, terminal, terminal
	must(t, cmd.Start())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = master.WriteTo(output) // A terminal ends with an error.
		_ = master.Close()
		_ = cmd.Wait() // The tests go by the output.
	}()
	wait = func() { <-done }
	t.Cleanup(wait)
	return cmd, output, wait
}

// screen returns the lines that output leaves on a terminal.
func screen(output string) (lines []string) {
	for line := range strings.SplitSeq(strings.TrimSpace(output), "\r\n") {
		lines = append(lines, strings.TrimPrefix(line[strings.LastIndexByte(line, '\r')+1:], "\033[K"))
	}
	return lines
}

func TestFirstMinutesOnATerminal(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	dir, port := tempDir(t), freePorts(t, 4)
	env := environ(dir, "ATOLL_RUNTIME_DIR="+dir+"/run")
	server, greeting, stopped := onTerminal(t, env, "server", "--data", dir+"/data", "--spare", "0",
		"--listen", fmt.Sprint("127.0.0.1:", port), "--nbd", "none", "--redis", fmt.Sprint("127.0.0.1:", port+3))
	eventually(t, "the server greets", func() bool { return strings.Contains(greeting.String(), "Ctrl-C") })
	if text := greeting.String(); !strings.Contains(text, "/#login=") || strings.Contains(text, "level=INFO") || strings.Contains(text, "export") {
		t.Errorf("the greeting is\n%s", text)
	}
	must(t, os.WriteFile(dir+"/file", []byte("hello"), 0o600))
	const long = "a-file-system-with-a-rather-long-name"
	for _, c := range []struct{ command, last, never string }{
		{"volume create disk1 1G", "nbd+unix", ""},
		{"fs create " + long, long, ""},
		{"cp " + dir + "/file " + long + ":/a", "1 file, 5 B", ""},
		{"volume cp disk1 " + long, "choose another name", "100%"},
		{"volume ls", "disk1", "MAPPED"},
		{"node ls", "disks/3", ""},
		{"info disk1", "", ""},
		{"events --object disk1", "by root", ""},
		{"events", "", ""},
	} {
		_, output, wait := onTerminal(t, env, strings.Fields(c.command)...)
		wait()
		lines := screen(output.String())
		text := strings.Join(lines, "\n")
		if !strings.Contains(lines[len(lines)-1], c.last) || c.never != "" && strings.Contains(text, c.never) {
			t.Errorf("atoll %s:\n%s", c.command, text)
		}
		for _, line := range lines {
			if utf8.RuneCountInString(line) > 80 && !strings.Contains(line, "socket=") && !strings.HasPrefix(line, "atoll ") { // URLs and errors stay whole.
				t.Errorf("atoll %s: too wide: %s", c.command, line)
			}
		}
	}
	if status := command(t, env, "", atollPath, "status").out; !strings.Contains(status, fmt.Sprint("redis 127.0.0.1:", port+3)) {
		t.Errorf("status lacks the Redis address:\n%s", status)
	}
	must(t, server.Process.Signal(syscall.SIGINT))
	stopped()
}
