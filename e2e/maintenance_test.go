package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Each host in turn goes into maintenance and is down for longer than repair-after, under load. Clients see
// no error and nothing is copied. A maintenance that runs out ends by itself, and repair then begins.
func TestRollingRebootCopiesNothing(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	const repairAfter = 3 * time.Second
	c := &cluster{t: t}
	for _, roles := range []string{"controller,node,gateway", "controller,node,gateway", "controller,node,gateway", "node,gateway"} {
		c.join(roles, "--repair-after", repairAfter.String(), "--follow-after", "0")
	}
	hosts := c.all
	client := c.join("gateway", "--follow-after", "0")
	c.healthy(client, len(hosts))
	client.create("idle", "4M")
	client.writeVolume("idle", 0, noise(1, 4<<20))
	h := newHistory(t, 16<<20)
	l := startLoad(h, false, dialer(client.create("disk", "16M")))
	c.healthy(client, len(hosts)) // The copysets from before the third node joined are complete now.
	eventually(t, "the cluster can spare a host", func() bool { return client.try("host", "maintenance", "host1", "--dry-run").code == 0 })
	moves := func() string { return client.atoll("events", "--kind", "move") }
	before := moves()

	for i, s := range hosts {
		name := fmt.Sprint("host", i+1)
		eventually(t, "the volume is at "+name, func() bool { return client.try("move", "disk", "--to", name).code == 0 })
		eventually(t, name+" is in maintenance", func() bool {
			r := client.try("host", "maintenance", name)
			if r.code == 0 && !strings.Contains(r.out, "handed over") {
				t.Errorf("%s keeps its volume: %s", name, r.out)
			}
			return r.code == 0
		})
		client.refuses(6, "in maintenance", "move", "disk", "--to", name)
		if i == 0 {
			client.refuses(6, "no quorum", "host", "maintenance", "host2")
			client.mentions("host host1 is in maintenance", "status")
		}
		wantNoCopies(t, s)
		s.stop()
		c.awaitUp(client, len(hosts)-1)
		time.Sleep(repairAfter + 2*time.Second) // The test is about what does not happen in this time.
		s.start()
		c.healthy(client, len(hosts))
		client.atoll("host", "resume", name)
	}
	for _, s := range hosts {
		wantNoCopies(t, s)
	}
	if after := moves(); after != before {
		t.Errorf("replicas were moved:\n%s", strings.TrimPrefix(after, before))
	}

	client.atoll("host", "maintenance", "host4", "--for", "2s", "--force")
	hosts[3].stop()
	eventually(t, "repair begins after the maintenance", func() bool { return strings.Contains(moves(), "(lost)") })
	eventually(t, "the end is an event", func() bool { return strings.Contains(client.atoll("events", "--object", "host4"), "maintenance ended") })
	if err := l.stop(); err != nil || l.broken.Load() > 0 {
		t.Fatalf("%d errors: %v", l.broken.Load(), err)
	}
	conn := dial(t, client.uri("disk"))
	defer conn.Close()
	h.verify(t, conn)
}

func wantNoCopies(t *testing.T, s *server) {
	t.Helper()
	if got := metrics(t, s, "atoll_heal_bytes_total"); got != "atoll_heal_bytes_total 0" {
		t.Errorf("the server on %s has copied data: %s", s.api(), got)
	}
}
