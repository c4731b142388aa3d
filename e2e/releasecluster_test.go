package e2e_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Three stopped servers of each release start with this program as one cluster, and migrate it if they must; the first release's
// migration is killed at each step. They have all their data, take writes after finalizing, and go on without one of them.
// The servers keep their addresses, so the test needs a network of its own.
func TestReleasedClusters(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	need(t, "ip")
	if !isolatedWith(t, syscall.CLONE_NEWNET) {
		return
	}
	run(t, "ip", "link", "set", "lo", "up")
	for _, r := range releases {
		t.Run(r.commit, func(t *testing.T) {
			if program := recorder(r.clusterArchive()); program != "" {
				t.Run("record", func(t *testing.T) { recordCluster(t, r, program) })
			}
			testReleasedCluster(t, r)
		})
	}
}

func (r release) clusterArchive() string { return "testdata/released/" + r.commit + "-cluster.tar.zst" }

// archivedHosts are the host names of an archive's servers, and the names of their directories.
var archivedHosts = []string{"host1", "host2", "host3"}

// newArchiveCluster describes three servers with their files below dir. Clients use the first.
func newArchiveCluster(t *testing.T, dir string) (*cluster, *stored) {
	c := &cluster{t: t}
	var first *stored
	for i, host := range archivedHosts {
		s := newArchiveServer(t, 0, host)
		s.data, s.port = filepath.Join(dir, host, "data"), 7400+10*i
		s.args = append(s.args, "--data", s.data, "--listen", s.api(), "--roles", "controller,node,gateway", "--disk", filepath.Join(dir, host, "disk"))
		if c.all = append(c.all, s.server); i == 0 {
			first = s
		}
	}
	return c, first
}

// together calls fn for all servers at the same time, since none of them has a quorum alone.
func (c *cluster) together(fn func(*server)) {
	var wg sync.WaitGroup
	for _, s := range c.all {
		wg.Go(func() { fn(s) })
	}
	if wg.Wait(); c.t.Failed() {
		c.t.FailNow()
	}
}

// recordCluster lets three servers of a release store media of every kind, stops them, and packs what they have left.
func recordCluster(t *testing.T, r release, program string) {
	dir := tempDir(t)
	c, first := newArchiveCluster(t, dir)
	for i, s := range c.all {
		if s.program = program; i > 0 {
			s.args = append(s.args, "--join", first.api(), "--token", strings.TrimSpace(first.atoll("token", "create", "-q")))
		}
		s.start()
		c.healthy(s, i+1)
	}
	first.fill()
	first.change(1)
	c.together((*server).stop)
	packArchive(t, r.clusterArchive(), dir, first.mediaContents, archivedHosts...)
}

func testReleasedCluster(t *testing.T, r release) {
	dir := tempDir(t)
	c, first := newArchiveCluster(t, dir)
	unpackArchive(t, r.clusterArchive(), dir, &first.mediaContents)
	for _, s := range c.all {
		extendCertificate(t, s.data, filepath.Join(first.data, "ca"))
	}
	if r == releases[0] {
		interruptMigration(t, c, r)
	}
	c.together((*server).start)
	c.healthy(first.server, len(c.all))
	first.finishPending()
	first.verify("after the upgrade")

	first.finalizeFrom(max(r.level, catalog.MinLevel))
	first.expireField()
	first.change(2)
	c.all[1].kill()
	c.awaitUp(first.server, len(c.all)-1)
	first.verifyContents("after finalizing, writes and the loss of a server")
	c.all[1].start()
	c.healthy(first.server, len(c.all))
	first.atoll("verify")
	c.together((*server).kill) // A server that stops without a quorum first waits for one.
}

// extendCertificate makes a server's certificate last a year from now, and changes nothing else in it. An archive
// outlives its certificates, and servers refuse a peer whose certificate has expired.
func extendCertificate(t *testing.T, data, caDir string) {
	ca, err := tls.LoadX509KeyPair(filepath.Join(caDir, "ca.crt"), filepath.Join(caDir, "ca.key"))
	must(t, err)
	file := filepath.Join(data, "keys", "member.crt")
	text, err := os.ReadFile(file)
	must(t, err)
	block, authorities := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	must(t, err)
	cert.NotAfter = time.Now().AddDate(1, 0, 0)
	block.Bytes, err = x509.CreateCertificate(rand.Reader, cert, ca.Leaf, cert.PublicKey, ca.PrivateKey)
	must(t, err)
	must(t, os.WriteFile(file, append(pem.EncodeToMemory(block), authorities...), 0o600))
}
