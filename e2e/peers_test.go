package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// peerCluster is three servers that know each other only by name. Each runs in a mount
// namespace whose /etc/hosts the test writes.
type peerCluster struct {
	cluster
	hosts string
}

func newPeerCluster(t *testing.T) *peerCluster {
	if out, err := exec.Command("unshare", "--map-root-user", "--mount", "mount", "--bind", "/dev/null", "/etc/hosts").CombinedOutput(); err != nil {
		t.Skipf("no private /etc/hosts here: %v: %s", err, out)
	}
	dir := tempDir(t)
	c := &peerCluster{cluster: cluster{t: t}, hosts: filepath.Join(dir, "hosts")}
	c.write(dir+"/secret", strings.Repeat("0123456789", 4))
	c.write(dir+"/atoll", fmt.Sprintf("#!/bin/sh\nexec unshare --map-root-user --mount sh -c 'mount --bind %s /etc/hosts && exec %s \"$@\"' - \"$@\"\n", c.hosts, atollPath))
	var peers []string
	for i := range 3 {
		name := fmt.Sprintf("server%d", i)
		s := newServer(t, "--nbd", "none", "--spare", "0", "--host", name, "--advertise", name, "--peer-secret-file", dir+"/secret")
		s.program, s.env = dir+"/atoll", append(s.env, "ATOLL_RUNTIME_DIR="+s.dir+"/run")
		s.args = append(s.args, "--disk", s.dir+"/disk")
		c.all, peers = append(c.all, s), append(peers, fmt.Sprintf("%s:%d", name, s.port))
	}
	for _, s := range c.all {
		s.args = append(s.args, "--peers", strings.Join(peers, ","))
	}
	return c
}

func (c *peerCluster) write(path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		c.t.Fatal(err)
	}
}

// moveTo gives the servers, which are down, addresses in 127.0.subnet.0/24.
func (c *peerCluster) moveTo(subnet int) {
	hosts := "127.0.0.1 localhost\n"
	for i, s := range c.all {
		ip := fmt.Sprintf("127.0.%d.%d", subnet, i+1)
		s.args[listenArg] = fmt.Sprintf("%s:%d", ip, s.port)
		hosts += fmt.Sprintf("%s server%d\n", ip, i)
	}
	c.write(c.hosts, hosts)
}

// awaitVoters waits until every server knows three voting controllers that are up, and no others.
func (c *peerCluster) awaitVoters() {
	c.t.Helper()
	for _, s := range c.all {
		eventually(c.t, "three controllers", func() bool {
			var list struct{ Controllers []struct{ Up, Learner bool } }
			_ = json.Unmarshal([]byte(s.try("controller", "ls", "-o", "json").out), &list)
			voting := 0
			for _, member := range list.Controllers {
				if member.Up && !member.Learner {
					voting++
				}
			}
			return voting == 3 && len(list.Controllers) == 3
		})
	}
}

// Servers with a list of peers form a cluster, return at new addresses together, and readmit a first server that lost
// everything, which waits while they are down.
func TestPeers(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	c := newPeerCluster(t)
	first := c.all[0]
	startAll := func(servers ...*server) {
		for _, s := range servers {
			s.spawn()
		}
		c.awaitVoters()
	}
	killAll := func() {
		for _, s := range c.all {
			s.kill()
		}
	}
	checkFile := func() {
		t.Helper()
		for _, s := range c.all {
			eventually(t, "the file is readable", func() bool { return s.try("fs", "cat", "notes:/a").out == "kept" })
		}
	}

	c.moveTo(1)
	startAll(c.all...)
	c.healthy(first, 3)
	first.atoll("fs", "create", "notes", "--replicas", "3")
	c.write(first.dir+"/a", "kept")
	first.atoll("cp", first.dir+"/a", "notes:/a")

	killAll()
	c.moveTo(2)
	startAll(c.all...)
	c.healthy(first, 3)
	checkFile()

	killAll()
	for _, dir := range []string{first.data, first.dir + "/disk"} {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
	c.moveTo(3)
	first.log = &syncBuffer{}
	first.spawn()
	eventually(t, "the empty server has decided", func() bool {
		log := first.log.String()
		return strings.Contains(log, "waiting for the cluster") || strings.Contains(log, "creating the cluster")
	})
	startAll(c.all[1:]...)
	checkFile()
	killAll() // The last to stop would wait for its lost quorum.
}
