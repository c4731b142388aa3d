package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Each credential here was valid at the backup. e2e/gateways.TestNoGatewayAdmitsAfterARestore tries the gateways.
func TestRestorePausesAccess(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRestorePausesAccess)
}

func testRestorePausesAccess(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), succeeds(t)
	cfg := r.config(1, "--nbd", freePort(t), "--nbd-auth", "users")
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	people(t, s)
	ok(s.control.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: catalog.Root, Password: new("r")}))
	disk, err := s.cat.MediumByName(ctx, "disk")
	noError(t, err)
	nbdKey := s.logins.Keys.Issue(disk, time.Now().Add(time.Hour))
	certificate := func(user string) auth.Credential {
		leaf := []*x509.Certificate{showing(t, s, user).Certificates[0].Leaf}
		return auth.Certificate(&tls.ConnectionState{HandshakeComplete: true, PeerCertificates: leaf, VerifiedChains: [][]*x509.Certificate{leaf}})
	}
	ofBob, ofRoot := certificate("bob"), certificate(catalog.Root)
	join := func(host string) *Server {
		gateway := r.start(r.config(0, "--host", host, "--roles", "gateway", "--join", cfg.Listen, "--token", token(t, s, 0)))
		eventually(t, "its token counts", func() bool { return s.membership.RootTokens.PeerGrant(gateway.home.Token) != nil })
		mustStop(t, gateway)
		return gateway
	}
	absent, revoked := join("absent"), join("revoked")
	credentials := map[string]func() error{
		"an administrator's password": func() error { return errorOf(s.logins.Login(ctx, "carol", "c")) },
		"root's password":             func() error { return errorOf(s.logins.Login(ctx, catalog.Root, "r")) },
		"a password at Curve": func() error {
			return errorOf(s.control.Users.Authenticate(ctx, &atollv1.AuthenticateRequest{Name: "alice", Password: "a"}))
		},
		"a session":          func() error { _, _, err := s.logins.Now(ctx, "alice"); return err },
		"a connection":       func() error { return errorOf(s.logins.Identify(ctx, auth.LoggedIn("alice"))) },
		"a certificate":      func() error { return errorOf(s.logins.Identify(ctx, ofBob)) },
		"root's certificate": func() error { return errorOf(s.logins.Identify(ctx, ofRoot)) },
	}
	useKey := func() error {
		return s.logins.Permit(ctx, auth.Principal{}, auth.Credential{}.WithKey(nbdKey), auth.Read, "volume", disk)
	}
	noError(t, useKey())
	_, rootsMark, err := s.logins.Now(ctx, catalog.Root)
	noError(t, err)
	saved, err := s.cat.Backup(ctx)
	noError(t, err)
	ok(s.control.Members.RevokeCertificate(ctx, &atollv1.RevokeCertificateRequest{Server: "revoked"}))
	eventually(t, "the server has noted the revocation", func() bool { return useKey() != nil })

	s = r.restoreTo(s, cfg, saved)
	for what, use := range credentials {
		if err := use(); !errors.Is(err, auth.ErrPaused) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if who, mark, err := s.logins.Now(ctx, catalog.Root); err != nil || !who.Root || mark == rootsMark {
		t.Errorf("root's token must open the console, and its password's sessions must end: %+v, %v", who, err)
	}
	if s.membership.RootTokens.PeerGrant(absent.home.Token) != nil {
		t.Error("the token of a server that is down counts")
	}
	eventually(t, "the revocation is recorded again", func() bool {
		c := s.cat.State().Certificates["server/"+revoked.home.ID()]
		return !c.Valid()
	})
	wantReported(t, s, "access-paused", "atoll cluster resume")
	preview, err := s.control.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true})
	noError(t, err)
	for _, part := range []string{`administrator "carol"`, `administrator "root"`, `"bob" has a valid certificate`, "server absent is down"} {
		if !slices.ContainsFunc(preview.Access, func(line string) bool { return strings.Contains(line, part) }) {
			t.Errorf("no %s in %q", part, preview.Access)
		}
	}

	ok(s.control.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{AccessOnly: true}))
	for what, use := range credentials {
		if err := use(); err != nil {
			t.Errorf("%s after the review: %v", what, err)
		}
	}
	want(t, useKey(), atoll.ErrDenied)
	if s.membership.RootTokens.PeerGrant(absent.home.Token) == nil || s.membership.RootTokens.PeerGrant(revoked.home.Token) != nil || !s.cat.State().DeletionPaused() {
		t.Error("want only the revoked server's token refused, and deletion still paused")
	}
}

func TestRetiredServerEnds(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("it waits for minutes")
	}
	virtualtest.Run(t, testRetiredServerEnds)
}

func testRetiredServerEnds(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	first := start(t, testConfig(t, testDir(t), "--host", "first"), Options{})
	counts := func(s *Server) bool { return first.membership.RootTokens.PeerGrant(s.home.Token) != nil }
	valid := func(s *Server) bool {
		c := first.cat.State().Certificates["server/"+s.home.ID()]
		return c.Valid()
	}
	drained := func(host string) *Server {
		s := start(t, testConfig(t, testDir(t), "--host", host, "--roles", "node,gateway", "--disk", testDir(t), "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
		eventually(t, "its token counts", func() bool { return counts(s) && first.cat.State().RolesOf(s.home.ID()).Nodes > 0 })
		eventually(t, "the drain begins", func() bool {
			return errorOf(first.control.Hosts.DrainHost(ctx, &atollv1.DrainHostRequest{Host: host, Remove: true})) == nil
		})
		eventually(t, "its token ends", func() bool { return !counts(s) })
		return s
	}
	retired, kept := drained("retired"), drained("kept")
	ok(first.control.Hosts.DrainHost(ctx, &atollv1.DrainHostRequest{Host: "kept", Cancel: true}))
	time.Sleep(time.Minute)
	wantReported(t, first, "server-retired", "server retired", "stop it")
	if !valid(retired) || !counts(kept) {
		t.Error("a running server was revoked, or the token of a gateway has ended")
	}
	mustStop(t, retired)
	mustStop(t, kept)
	eventually(t, "its certificate ends", func() bool { return !valid(retired) })
	time.Sleep(time.Minute)
	if !valid(kept) || counts(kept) {
		t.Error("a gateway that had nodes must keep its certificate, but not its token, while it is down")
	}
	clienttest.WantEvent(t, first, "certificates revoked, because retired is retired", retired.home.ID(), "")
	ok(first.control.Members.RevokeCertificate(ctx, &atollv1.RevokeCertificateRequest{Server: "retired"})) // Scripts for 0.5.0 do that.
}
