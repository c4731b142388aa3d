package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The console of one of three servers shows the load, clients and repair of all.
func TestConsoleOfThreeServers(t *testing.T) {
	tiertest.Extended(t)
	need(t, chromium)
	needRoot(t)
	c := &cluster{t: t, prepare: func(s *server) { s.args = append(s.args, "--disk", s.dir+"/disk2") }}
	for _, roles := range []string{"controller,node,gateway", "node,gateway", "node,gateway"} {
		c.join(roles, "--disk-limit", "4G", "--replicas", "3", "--repair-after", "5s", "--repair-rate", "1M")
	}
	first, asked, doomed := c.all[0], c.all[1], c.all[2]
	doomed.create("disk", "256M")
	for i := range int64(4) {
		doomed.pattern("disk", 1, i<<24, 1<<24)
	}
	first.atoll("snapshot", "disk")
	doomed.pattern("disk", 2, 0, 1<<24)
	first.atoll("fs", "create", "photos")
	for how, s := range map[string]*server{"--client": first, "--client=false": asked} {
		dir := filepath.Join(s.dir, "photos")
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		s.atoll("mount", "photos", dir, how)
		t.Cleanup(func() { s.try("umount", "--force", dir) })
	}

	b := newBrowser(t, asked)
	b.logInAsRoot()
	b.open("#medium/photos")
	b.seeIn(".medium-health", "2 clients", filepath.Join(asked.dir, "photos"))
	b.look("cluster-mounts")
	b.open("#")
	b.seeIn(".chart", "MiB/s", "Volume writes")
	b.seeIn(".parts", "Held by versions 48")
	b.look("cluster-overview")

	b.send("Network.setBlockedURLs", params{"urls": []string{"*/GetStatus"}}, nil)
	b.seeIn(".headline", "Unknown")
	b.see("server does not answer", "host1 ("+first.api()+")", "host3 ("+doomed.api()+")")
	b.seeNo("Healthy", "host2 ("+asked.api()+")")
	b.look("cluster-own-server-silent")
	b.send("Network.setBlockedURLs", params{"urls": []string{}}, nil)
	b.see("3 of 3 running")

	c.whole(first, "disk") // A disk that stalled during the writes has left replicas to repair.
	eventually(t, "the cluster can spare host3", func() bool { return first.try("host", "maintenance", "host3", "--dry-run").code == 0 })
	b.open("#nodes")
	b.click("Actions for host host3", "Start maintenance…")
	b.submit("Start")
	b.see("host host3 is in maintenance until")
	b.look("cluster-maintenance")
	b.click("End maintenance")
	b.seeNo("in maintenance until")

	doomed.kill()
	b.open("#nodes")
	b.see("no server running", "Repair in progress", "Being replaced by", "which is lost", "copied", first.dir+"/disk2", doomed.dir+"/disk2")
	b.look("cluster-repair")
	b.open("#medium/disk")
	eitherDisk := doomed.dir + "/disk" // Placement is random, so one of the two may hold nothing of this volume.
	b.seeIn(".medium-health", "degraded", "host3", "receiving", eitherDisk)
	b.look("cluster-replicas")
	b.open("#")
	b.see("Degraded", "Volume writes", "2 of 3 running", "nothing is lost")
	b.seeIn(".consequences", "on host3) are down", "fewer replicas than wanted")
	b.look("cluster-degraded")
	b.open("#volumes")
	b.seeIn("table", "Health", "degraded")
	b.seeIn("#health", "server host3 is down")

	asked.addUser(plainUser, plainPassword)
	first.kill() // It is the only controller.
	b.open("#fs")
	b.see("This page needs a quorum", "start the controllers")
	b.look("cluster-no-quorum-list")
	b.logOut()
	b.logInAsRoot()
	b.open("#")
	b.see("Critical", "no quorum", "serves no reads or writes", "Capacity, as last known", "1 of 3 answering now: host2")
	b.look("cluster-no-quorum")
	b.open("#nodes")
	b.see("does not answer", "silent")
	b.look("cluster-no-quorum-nodes")
	r := command(t, append(asked.env, "ATOLL_PASSWORD="+plainPassword), "", asked.program, "status", "--server", asked.api(), "--user", plainUser)
	if r.code != 7 || !strings.Contains(r.err, "no quorum") || strings.Contains(r.err, "is the server running") {
		t.Errorf("a user's status without a quorum: %d %s", r.code, r.err)
	}
	b.open("#fs")
	first.start()
	b.seeIn("table", "photos")
}
