package server

import (
	"crypto/tls"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A server whose certificates were revoked is out: its connections end, nobody greets
// it any more, also after a restart, its session runs out, and keys of volumes that it
// could have made open nothing. Servers that are needed are not revoked.
func TestRevokeServer(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	cfg := testConfig(t, testDir(t), "--nbd", freePort(t), "--nbd-auth", "users")
	first := start(t, cfg, Options{})
	join := func(roles string) *Server {
		return start(t, testConfig(t, testDir(t), "--roles", roles, "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	}
	gate, node := join("gateway"), join("node")
	revoke := func(id string) error {
		_, err := client(t, first).Members.RevokeCertificate(t.Context(), &atollv1.RevokeCertificateRequest{Server: id})
		return err
	}
	eventually(t, "the first is listed", func() bool {
		_, is := first.cat.State().Certificates["server/"+first.home.ID()]
		return is
	})
	for _, s := range []*Server{first, node} {
		if err := revoke(s.home.ID()); !errors.Is(err, atoll.ErrBusy) {
			t.Errorf("revoke %v: %v", s.cfg.Roles, err)
		}
	}
	if err := revoke("nobody"); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("revoke nobody: %v", err)
	}
	stolen := func(proto string) *tls.Config {
		conf := gate.home.Identity.ClientTLS("")
		conf.NextProtos = []string{proto}
		return conf
	}
	open, err := tls.Dial("tcp", first.members.Addr(), stolen(listen.ProtoWire))
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	withItsToken := func() error {
		_, err := dialAPI(t, first.cfg.Listen, gate.home.Token).Cluster.GetConfig(t.Context(), &atollv1.GetConfigRequest{})
		return err
	}
	eventually(t, "its token counts at another server", func() bool { return withItsToken() == nil })
	grant := first.membership.RootTokens.PeerGrant(gate.home.Token)
	if grant == nil || grant.Attachments.Err() != nil {
		t.Fatal("its token has no live grant")
	}
	end := time.Now()
	key := first.logins.Keys.Issue(catalog.Medium{}, end)
	if err := revoke(gate.home.ID()); err != nil {
		t.Fatal(err)
	}
	if err := withItsToken(); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("its token: %v", err)
	}
	eventually(t, "its token's grant ends", func() bool { return grant.Login.Err() != nil && grant.Attachments.Err() != nil })
	_ = open.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.ReadAll(open); errors.Is(err, io.EOF) || err != nil && isTimeout(err) {
		t.Errorf("its connection: %v", err)
	}
	refused := func(s *Server) {
		t.Helper()
		for _, proto := range []string{listen.ProtoWire, listen.ProtoEtcd} {
			if greeted(t, s.members.Addr(), stolen(proto)) {
				t.Errorf("it is let in (%s)", proto)
			}
		}
		if greeted(t, listen.PortAfter(s.cfg.Listen, 2), stolen("")) {
			t.Error("it is let in among the members of etcd")
		}
		c, err := api.NewClient("https://"+s.cfg.Listen, api.Credential{}, stolen("h2"))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Cluster.GetStatus(t.Context(), &atollv1.GetStatusRequest{}); err == nil {
			t.Error("the API answers it")
		}
	}
	refused(first)
	eventually(t, "its session ends", func() bool {
		for _, p := range first.cat.State().Processes {
			if p.Member == gate.home.ID() {
				return false
			}
		}
		return true
	})
	eventually(t, "the secret of keys is another", func() bool { return first.logins.Keys.Issue(catalog.Medium{}, end) != key })
	if greeted(t, node.members.Addr(), stolen(listen.ProtoWire)) {
		t.Error("another server lets it in")
	}
	_ = gate.Stop() // it cannot say goodbye
	mustStop(t, node)
	mustStop(t, first)
	first = start(t, cfg, Options{})
	defer mustStop(t, first)
	refused(first)
}

func isTimeout(err error) bool {
	var e interface{ Timeout() bool }
	return errors.As(err, &e) && e.Timeout()
}

// A user's connection ends when its certificate is revoked, by the user or with the user,
// and a new certificate is right.
func TestRevokeUser(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRevokeUser)
}

func testRevokeUser(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--nbd", freePort(t), "--nbd-auth", "users"), Options{})
	defer mustStop(t, s)
	people(t, s)
	dial := func(conf *tls.Config) (*nbd.Client, error) {
		return virtualtest.DialNBD(t.Context(), "nbds://"+s.NBDAddr()+"/disk", nbd.DialOptions{TLS: conf})
	}
	old := showing(t, s, "alice")
	conn, err := dial(old)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := client(t, s).Members.RevokeCertificate(t.Context(), &atollv1.RevokeCertificateRequest{Name: "alice"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the connection ends", func() bool { return conn.ReadAt(t.Context(), make([]byte, 4096), 0) != nil })
	if c, err := dial(old); err == nil {
		t.Errorf("the old certificate opens the volume: %v", c.Close())
	}
	c, err := dial(showing(t, s, "alice"))
	if err != nil {
		t.Fatalf("with a new certificate: %v", err)
	}
	_ = c.Close()
	r, err := client(t, s).Members.ListCertificates(t.Context(), &atollv1.ListCertificatesRequest{})
	if err != nil || !slices.ContainsFunc(r.Certificates, func(c *atollv1.Certificate) bool { return c.User == "alice" && c.Valid && c.Revoked != nil }) {
		t.Errorf("listed: %v, %v", r, err)
	}
}

// A token that was taken back admits nobody.
func TestRevokeToken(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRevokeToken)
}

func testRevokeToken(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	text, m := token(t, s, 0), client(t, s).Members
	r, err := m.ListTokens(t.Context(), &atollv1.ListTokensRequest{})
	if err != nil || len(r.Tokens) != 1 {
		t.Fatalf("tokens %v, %v", r, err)
	}
	if _, err := m.RevokeToken(t.Context(), &atollv1.RevokeTokenRequest{Id: text}); err != nil {
		t.Fatal(err)
	}
	if _, err := m.RevokeToken(t.Context(), &atollv1.RevokeTokenRequest{Id: r.Tokens[0].Id}); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("once more: %v", err)
	}
	_, err = tryStart(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", s.cfg.Listen, "--token", text), Options{})
	if !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("join with it: %v", err)
	}
}
