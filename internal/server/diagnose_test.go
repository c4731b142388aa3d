package server

import (
	"strings"
	"testing"
	"time"
)

// A server whose clock is far off is named, and by how much; how long the question took
// counts for it.
func TestJudgeClocks(t *testing.T) {
	t.Parallel()
	now := time.Now()
	ahead := map[string]time.Duration{}
	for host, read := range map[string]time.Time{
		"right": now.Add(time.Minute / 2), "slow": now.Add(-time.Hour), "fast": now.Add(time.Hour + time.Minute), "nearly": now.Add(time.Minute + 5*time.Second),
	} {
		ahead[host] = between(read, now, now.Add(time.Minute))
	}
	got := judgeClocks(ahead)
	if len(got) != 2 || !strings.Contains(got[0].What, "fast is 1h0m0s ahead") || !strings.Contains(got[1].What, "slow is 1h0m0s behind") {
		t.Errorf("got %v", got)
	}
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	other := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--host", "other", "--join", s.cfg.Listen, "--token", token(t, s, 0)), Options{})
	defer mustStop(t, other)
	if ahead := (&backend{s: s}).clocks(t.Context()); len(ahead) != 1 || ahead["other"] != 0 {
		t.Errorf("asked the other: %v", ahead)
	}
}
