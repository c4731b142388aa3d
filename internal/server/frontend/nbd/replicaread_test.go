package nbd_test

import (
	"bytes"
	"crypto/rand"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// replicaSetup is a volume whose only replica is at its gateway.
type replicaSetup struct {
	*testing.T
	gateway, primary *server.Server
	writer           *nbd.Client
	data             []byte
}

func newReplicaSetup(t *testing.T, flags ...string) *replicaSetup {
	s := &replicaSetup{T: t, data: make([]byte, 2<<20)}
	s.gateway = servertest.New(t, append(flags, "--disk", clienttest.Dir(t))...)
	s.primary = servertest.Join(t, s.gateway, flags...)
	clienttest.CreateVolume(t, s.gateway, "disk1", "volatile")
	s.writer = clienttest.DialNBD(t, s.primary, "disk1")
	s.write(0, 3<<19, true) // The rest is a hole.
	return s
}

func (s *replicaSetup) write(off, n int64, durable bool) {
	rand.Read(s.data[off : off+n])
	clienttest.NoError(s.T, s.writer.WriteAt(s.Context(), s.data[off:off+n], off, durable))
}

// read checks all data with concurrent reads, and reports whether any came from the local replica.
func (s *replicaSetup) read(c *nbd.Client) bool {
	s.Helper()
	metric := func() string {
		return regexp.MustCompile("\natoll_nbd_replica_read_bytes_total .*").FindString(clienttest.Get(s.T, s.gateway, "/metrics"))
	}
	before, got := metric(), bytes.Repeat([]byte{1}, len(s.data))
	var g errgroup.Group
	for off := 0; off < len(got); off += 1 << 20 {
		g.Go(func() error { return c.ReadAt(s.Context(), got[off:][:1<<20], int64(off)) })
	}
	if err := g.Wait(); err != nil || !bytes.Equal(got, s.data) {
		s.Fatalf("the data differ from what was written; error: %v", err)
	}
	return metric() != before
}

func (s *replicaSetup) awaitLocalRead(c *nbd.Client) {
	s.Helper()
	clienttest.Eventually(s.T, "the local replica is read", func() bool { return s.read(c) })
}

func TestReadsFromLocalReplica(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReadsFromLocalReplica)
}

func testReadsFromLocalReplica(t *testing.T) {
	s := newReplicaSetup(t)
	c, control := clienttest.DialNBD(t, s.gateway, "disk1"), clienttest.API(t, s.primary)
	s.awaitLocalRead(c)
	s.write(8192, 100, false)
	s.read(c)
	s.write(1<<20, 8192, true)
	s.awaitLocalRead(c)

	clienttest.Succeeds(t)(control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "disk1", Name: "clone"}))
	clienttest.DialNBD(t, s.primary, "clone")
	s.awaitLocalRead(clienttest.DialNBD(t, s.gateway, "clone"))

	limits := &atollv1.SetLimitsRequest{Name: "disk1", Limits: &atollv1.Limits{Iops: &atollv1.Limit{Rate: 10000}}}
	clienttest.Succeeds(t)(control.Names.SetLimits(t.Context(), limits))
	if s.read(c) {
		t.Error("a read has bypassed the rate limits")
	}
}

func TestEncryptedReadsAreForwarded(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testEncryptedReadsAreForwarded)
}

func testEncryptedReadsAreForwarded(t *testing.T) {
	s := newReplicaSetup(t, "--key-file", clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "keys"), "first"))
	if s.read(clienttest.DialNBD(t, s.gateway, "disk1")) {
		t.Error("the gateway has read an encrypted replica")
	}
}

func TestLocationsAreGuarded(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testLocationsAreGuarded)
}

func testLocationsAreGuarded(t *testing.T) {
	s := newReplicaSetup(t)
	c, err := clienttest.DialAttachment(t, s.gateway, "disk1", nbd.Attachment{ID: atoll.UUID{1}, Generation: 1})
	clienttest.NoError(t, err)
	s.awaitLocalRead(c)
	service := export.New(s.primary.Media(), s.primary.Env().Catalog, mediastats.New(prometheus.NewRegistry()))
	gateway := s.gateway.Env().Session().Process().Member
	r := locate.Request{Volume: clienttest.MediumID(t, s.primary, "disk1"), Handle: atoll.UUID{1}, Item: 1, Size: 1 << 20}
	found := service.Locate(t.Context(), gateway, r).Runs
	if found == nil {
		t.Fatal("the gateway gets no locations")
	}
	clienttest.WantError(t, found[0].Read(t.Context(), s.gateway.Nodes(), make([]byte, 1<<20), atoll.BlockSize), atoll.ErrCorrupt)
	clienttest.Succeeds(t)(clienttest.DialAttachment(t, s.primary, "disk1", nbd.Attachment{ID: atoll.UUID{1}, Generation: 2}))
	if service.Locate(t.Context(), gateway, r).Runs != nil {
		t.Error("a connection that was replaced gets locations")
	}
}

func TestReadsAtAServerWithoutAReplica(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := newReplicaSetup(t)
		s.gateway = servertest.Join(t, s.gateway)
		s.awaitLocalRead(clienttest.DialNBD(t, s.gateway, "disk1"))
	})
}
