package e2e_test

import (
	"strconv"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Under load, a working disk and a dead one are replaced and a host is drained, each by one command.
// The old disks stay in the settings, and the cluster comes back whole after a power cut of all its servers under load.
func TestReplaceDisksThenCutPower(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	disks := newLoopDisks(t)
	if !isolated(t) {
		return
	}
	c := &cluster{t: t, prepare: func(s *server) {
		disks.add(s.data)
		disks.add(s.dir + "/disk")
	}}
	defer func() {
		for _, s := range c.all {
			if s.cmd != nil { // A clean stop would wait for a quorum.
				s.kill()
			}
		}
	}()
	first, second, third := c.join("controller,node,gateway"), c.join("controller,node"), c.join("controller,node")
	c.healthy(first, 3)
	uri := first.create("disk", "16M")
	h := newHistory(t, 16<<20)
	l := startLoad(h, false, dialer(uri))

	working, dead := strconv.Itoa(c.id(second)), strconv.Itoa(c.id(third))
	second.refuses(3, "node 99", "node", "replace", "99", tempDir(t))
	second.refuses(2, "itself", "node", "replace", working, second.dir+"/disk")
	second.refuses(4, "in use as node "+working, "node", "replace", dead, second.dir+"/disk")
	second.atoll("node", "replace", working, disks.add(tempDir(t)), "--wait")
	disks.fail(third.dir + "/disk")
	disks.add(third.dir + "/disk")
	c.awaitUp(third, 2)
	third.atoll("node", "replace", dead, third.dir+"/disk", "--wait")

	first.refuses(7, "add a node first", "host", "drain", "host1")
	first.refuses(3, "host1, host2, host3", "host", "drain", "host9")
	first.atoll("node", "add", disks.add(tempDir(t)))
	c.join("node")
	c.healthy(first, 5)
	first.atoll("host", "drain", "host1", "--remove", "--wait")
	ops := l.ops.Load()
	eventually(t, "the load goes on", func() bool { return l.ops.Load() > ops+200 || l.broken.Load() > 0 })
	if l.broken.Load() > 0 {
		t.Fatalf("%d errors: %v", l.broken.Load(), l.stop())
	}

	disks.cutPower(c.all)
	l.wait(t)
	for _, s := range c.all { // None is ready before a majority of the controllers runs.
		s.spawn()
	}
	c.healthy(first, 3)
	conn := dial(t, uri)
	defer conn.Close()
	t.Logf("%d durable blocks are right", h.verify(t, conn))
	first.atoll("volume", "check", "disk", "--read")
}

// awaitUp waits until so many nodes are up.
func (c *cluster) awaitUp(s *server, want int) {
	c.t.Helper()
	eventually(c.t, strconv.Itoa(want)+" nodes are up", func() bool {
		up := 0
		for _, n := range s.nodes() {
			if n.Up {
				up++
			}
		}
		return up == want
	})
}
