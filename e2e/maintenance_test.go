package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/tiertest"
)

// Each host in turn goes into maintenance and is down for longer than repair-after, under load. Clients see
// no error and no replica is replaced. A maintenance that runs out ends by itself, and repair then begins.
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
	before := client.atoll("events", "--kind", "move")
	client.create("idle", "4M")
	client.writeVolume("idle", 0, noise(1, 4<<20))
	h := newHistory(t, 16<<20)
	l := startLoad(h, false, dialer(client.create("disk", "16M")))
	moves := func() string { return client.atoll("events", "--kind", "move") }
	// On a starved machine a writer gives up on slow nodes, and what it writes then gets its third replica later.
	wantNoCopies := func(s *server) {
		t.Helper()
		copied, since := metrics(t, s, "atoll_heal_bytes_total"), strings.TrimPrefix(moves(), before)
		if strings.Contains(since, "replacing node") || copied != "atoll_heal_bytes_total 0" && !strings.Contains(since, "(short)") {
			t.Errorf("data was copied: %s\n%s", copied, since)
		}
	}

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
		wantNoCopies(s)
		s.stop()
		c.awaitUp(client, len(hosts)-1)
		time.Sleep(repairAfter + 2*time.Second) // The test is about what does not happen in this time.
		s.start()
		c.healthy(client, len(hosts))
		client.atoll("host", "resume", name)
	}
	for _, s := range hosts {
		wantNoCopies(s)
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
