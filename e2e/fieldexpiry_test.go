package e2e_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// refusesFormatLevel starts a server that is too old for its cluster, which must end and say why.
func (s *server) refusesFormatLevel() {
	s.t.Helper()
	s.spawn()
	select {
	case <-s.done:
	case <-time.After(patience):
		s.t.Fatalf("the released server still runs after %v\n%s", patience, s.log.tail(20))
	}
	if s.cmd = nil; s.wait == nil || !strings.Contains(s.log.tail(20), "the cluster has format level ") {
		s.t.Fatalf("the released server ends with %v\n%s", s.wait, s.log.tail(20))
	}
}

// No field expires while a released server runs, whichever server is the primary. So the released program can still
// read what this one has written. Once the upgrade is finalized, fields do expire.
func TestFieldExpiryAcrossReleases(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	need(t, "redis-cli", "git")
	released := releasedProgram(t)
	c := &cluster{t: t}
	join := func(program, roles string) *stored {
		port := strconv.Itoa(freePorts(t, 1))
		c.program = program
		return &stored{server: c.join(roles, "--redis", "127.0.0.1:"+port), redisPort: port}
	}
	restart := func(s *stored, program string) {
		s.stop()
		s.program = program
		s.start()
	}
	want := func(s *stored, lines, reply string) {
		t.Helper()
		eventually(t, fmt.Sprintf("%q gives %q", lines, reply), func() bool { return strings.HasPrefix(s.redis(lines), reply) })
	}
	const expire, refusal = "HEXPIREAT h 9999999999 FIELDS 1 a", "ERR hash fields can expire only when all servers are upgraded"
	first := join(released, "controller,node,gateway")
	second := join(released, "node,gateway")
	restart(first, atollPath)
	want(first, "HMSET h a 1", "OK") // The write makes this server the primary.
	want(first, expire, refusal)
	addDriver := []string{"user", "add", "kubernetes", "--directory", "kubernetes", "--no-password"}
	if r := first.try(addDriver...); r.code == 0 || !strings.Contains(r.err, "needs format level") { // Release 0.1.0 would ignore the limit.
		t.Errorf("a user with a directory beside the release: %+v", r)
	}
	restart(first, released)
	want(first, "HGETALL h", "a 1")

	restart(second, atollPath)
	want(second, "HGETALL h", "a 1") // The reply comes from the primary, which runs 0.1.0.
	want(second, expire, refusal)

	restart(first, atollPath)
	want(second, expire, refusal)
	first.finalize()
	want(second, expire, "1")
	want(first, "HEXPIRETIME h FIELDS 1 a", "9999999999")
	first.atoll("db", "check", "db0")
	eventually(t, "a user can have a directory", func() bool { return first.try(addDriver...).code == 0 })
	for header, flag := range map[string]string{"REDIS0012": "--valkey=false", "VALKEY080": "--valkey"} {
		if file := second.atoll("db", "export", "db0", "-", flag); !strings.HasPrefix(file, header) {
			t.Errorf("with %s the export is %q", flag, file)
		}
	}
	second.stop()
	second.program = released
	second.refusesFormatLevel()
}
