package clienttest

import (
	"encoding/hex"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// Main runs the tests of a package that starts servers, checks for leaks, and exits.
func Main(m *testing.M) {
	// The tests' servers keep away from the user's default socket.
	dir, err := os.MkdirTemp("", "atoll-run-test-")
	if err == nil {
		err = os.Setenv("ATOLL_RUNTIME_DIR", dir)
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	// Parallel tests mostly wait, so more of them run than there are cores.
	if err := flag.Set("test.parallel", "6"); err != nil {
		fmt.Println(err)
	}
	code := m.Run()
	_ = os.RemoveAll(dir)
	if code == 0 {
		// The log goroutine of etcd's packages starts at import and stays.
		if err := hosttest.Leaks(goleak.IgnoreTopFunction("go.opencensus.io/stats/view.(*worker).start")); err != nil {
			fmt.Println(err)
			code = 1
		}
	}
	os.Exit(code)
}

// Flags returns the flags of a small server with its data in dir, followed by args. Its media stay where the test
// opens them, however long the test takes.
func Flags(dir, listen string, args ...string) []string {
	return append([]string{"--data", dir, "--listen", listen, "--nbd", "none", "--spare", "0", "--disk-limit", "4G", "--memory", "128M", "--follow-after", "0"}, args...)
}

// GatewayFlags returns the flags of a server without disks that joins first, followed by args.
func GatewayFlags(t *testing.T, first Server, args ...string) []string {
	t.Helper()
	return append([]string{"--roles", "gateway", "--join", first.APIAddr(), "--token", Token(t, first, 0)}, args...)
}

// Dir returns a temporary directory whose path is short enough for sockets.
func Dir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "at-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// FreePort returns a loopback address with the first of three consecutive ports that no other test gets.
func FreePort(t *testing.T) string {
	t.Helper()
	port, err := hosttest.Ports(3)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", port)
}

// Log returns a logger that writes to the output of a verbose test.
func Log(t *testing.T) *slog.Logger {
	if !testing.Verbose() {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo}))
}

// WriteKeys fills a key file with the keys of the given names, and returns its path.
func WriteKeys(t *testing.T, path string, names ...string) string {
	t.Helper()
	text := ""
	for _, name := range names {
		secret := crypttest.Secret(name)
		text += hex.EncodeToString(secret[:]) + "\n"
	}
	NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// Stop stops a server, and fails the test on an error.
func Stop(t *testing.T, s Server) {
	t.Helper()
	if err := s.Stop(); err != nil {
		t.Errorf("stop: %v", err)
	}
}
