package e2e_test

import (
	"strconv"
	"strings"
	"testing"
)

// A database as its user meets it: redis-cli, a killed server, what changed, and back.
func TestDatabase(t *testing.T) {
	t.Parallel()
	need(t, "redis-cli")
	port := strconv.Itoa(freePorts(t, 1))
	s := startServer(t, "--redis", "127.0.0.1:"+port)
	redis := func(line, want string) {
		t.Helper()
		if r := command(t, s.env, line+"\n", "redis-cli", "-p", port); strings.TrimSpace(r.out) != want {
			t.Fatalf("%s: %q %s, want %q", line, r.out, r.err, want)
		}
	}
	redis("MSET same 1 written 2", "OK")
	redis("SADD removed x", "1")
	s.atoll("snapshot", "db0", "--name", "monday")
	redis("INCR written", "3")
	redis("DEL removed", "1")
	redis(`HSET "a\nb" f v`, "1")
	s.kill()
	s.start()
	redis("GET written", "3")

	const changes = "+ hash   \"a\\nb\"\n- set    removed\nM string written\n"
	if got := s.atoll("db", "changes", "db0@monday"); got != changes {
		t.Errorf("the changes are\n%swant\n%s", got, changes)
	}
	s.atoll("restore", "db0@monday")
	redis("GET written", "2")
	if got := s.atoll("db", "changes", "db0@monday", "-o", "json"); got != "[]\n" {
		t.Errorf("changes after a restore: %s", got)
	}
}
