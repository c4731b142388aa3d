package e2e_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The log level and repair's delay change at a running server, from another one, and outlast its restart.
func TestConfigSet(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	c := &cluster{t: t}
	first := c.join("controller,node,gateway", "--log-level", "error", "--repair-after", "1d")
	second, _, last := c.join("node"), c.join("node"), c.join("node")
	c.healthy(first, 4)
	for _, bad := range [][]string{{"memory", "2G"}, {"log-level", "loud"}, {"repair-after", "0"}, {"repair-rate", "fast"}} {
		second.refuses(2, bad[0], "config", "set", bad[0], bad[1])
	}
	if strings.Contains(first.log.String(), "level=INFO") {
		t.Fatal("the server logs below its level")
	}
	second.atoll("config", "set", "log-level", "info")
	last.stop()
	second.atoll("config", "set", "repair-after", "1s")
	eventually(t, "the leader logs a repair", func() bool { return strings.Contains(first.log.String(), "why=lost") })

	second.atoll("config", "unset", "log-level")
	first.stop()
	first.start()
	shown := strings.Join(strings.Fields(first.atoll("config", "show", "--origin")), " ")
	for _, want := range []string{"repair-after 1s atoll config set", "log-level error flag"} {
		if !strings.Contains(shown, want) {
			t.Errorf("no %q in %s", want, shown)
		}
	}
}
