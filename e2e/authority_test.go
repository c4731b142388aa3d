package e2e_test

import (
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The cluster's authority is replaced, twice, the second time because its key leaked:
// clients see no error, all servers show certificates of the new one, and all come back
// after they were killed at once.
func TestReplaceAuthority(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	c := &cluster{t: t}
	a := c.join("controller,node")
	c.join("controller,node")
	c.join("controller,node")
	g := c.join("gateway")
	c.healthy(g, 3)
	uri := g.create("disk1", "32M")
	h := newHistory(t, 32<<20)
	l := startLoad(h, false, dialer(uri))
	old := g.atoll("certificate", "authority")
	for _, how := range []string{"--after=0s", "--leaked"} {
		l.reset()
		begun := time.Now()
		g.atoll("certificate", "replace-authority", how)
		eventually(t, "only the new authority is trusted", func() bool {
			r := g.try("certificate", "authority")
			return r.code == 0 && r.out != old && strings.Count(r.out, "BEGIN") == 1
		})
		l.note()
		t.Logf("%s: done after %v, longest stall %v", how, time.Since(begun).Round(time.Millisecond), time.Duration(l.stall.Load()).Round(time.Millisecond))
		old = g.atoll("certificate", "authority")
	}
	if l.broken.Load() > 0 {
		t.Error("clients saw errors")
	}
	l.cancel()
	l.wg.Wait()
	for _, s := range c.all {
		s.kill()
	}
	for _, s := range c.all {
		s.spawn()
	}
	c.healthy(g, 3)
	if out := a.atoll("certificate", "ls"); strings.Count(out, "authority/") != 1 || strings.Count(out, "host") != 4 {
		t.Errorf("certificates:\n%s", out)
	}
	conn := dial(t, uri)
	defer conn.Close()
	t.Logf("%d durable blocks are right", h.verify(t, conn))
}
