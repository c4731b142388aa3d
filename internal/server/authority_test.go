package server

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A new authority takes the place of the old one while a volume is written: first in a
// cluster of one controller, which then takes another, and again with two. Whoever shows
// a certificate of the old one afterwards is refused; tokens, controllers and restarts go
// on with the new one.
func TestReplaceAuthority(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t)), Options{})
	join := func(roles string) *Server {
		return start(t, testConfig(t, testDir(t), "--roles", roles, "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	}
	second := join("gateway")
	create(t, second, "disk1", "writethrough")
	dev := open(t, second, "disk1")
	servers := []*Server{first, second}
	replace := func() (old *pki.Member) {
		t.Helper()
		old = second.home.Identity.Member()
		r, err := client(t, second).Members.ReplaceAuthority(t.Context(), &atollv1.ReplaceAuthorityRequest{Leaked: true})
		if err != nil || len(r.Authorities) != 2 {
			t.Fatalf("replace: %v, %v", r, err)
		}
		now := r.Authorities[1].Hash
		for stop := time.Now().Add(patience); ; {
			fill(t, dev, 3, true)
			verify(t, dev, 3)
			a := first.cat.State().Authorities
			if a.Signing.Hash == now && len(a.All()) == 1 && !slices.ContainsFunc(servers, func(s *Server) bool {
				m := s.home.Identity.Member()
				return m.CAHash() != now || string(m.CAPEM()) != a.Signing.Cert
			}) {
				return old
			}
			if time.Now().After(stop) {
				_, waits := a.Step(first.cat.State(), time.Now())
				t.Fatalf("not replaced: %+v waits for %v", a, waits)
			}
		}
	}
	refused := func(m *pki.Member) {
		t.Helper()
		for _, s := range servers {
			eventually(t, "the old certificate is refused", func() bool {
				fresh, err := m.Trusting(s.home.Identity.Member().CAPEM())
				if err != nil {
					t.Fatal(err)
				}
				conf := pki.NewIdentity(fresh, nil).ClientTLS("")
				conf.NextProtos = []string{listen.ProtoWire}
				return !greeted(t, s.members.Addr(), conf)
			})
		}
	}
	refused(replace())
	// The embedded etcd trusts the new one, too: another controller can join it.
	addController(t, first, second.cfg.Listen, "")
	third := join("gateway")
	servers = append(servers, third)
	refused(replace())
	for _, s := range []*Server{first, second} {
		if ca := s.home.Authority(); ca == nil || ca.Hash() != first.cat.State().Authorities.Signing.Hash || s.home.Next.Load() != nil {
			t.Errorf("server %s keeps another authority", s.cfg.Listen)
		}
	}
	// Who joined with a token of the old authority finds its cluster again, and the
	// credential names the new one.
	cfg := third.cfg
	mustStop(t, third)
	third, err := tryStart(t, cfg, Options{})
	if err != nil {
		t.Fatalf("start again: %v", err)
	}
	mustStop(t, third)
	text, err := os.ReadFile(first.home.Path(member.CredentialFile))
	if err != nil || !strings.HasPrefix(string(text), "atoll1:"+first.home.Identity.Member().CAHash()+":") {
		t.Errorf("credential: %v", err)
	}
	c := dialAPI(t, "https://"+first.APIAddr(), strings.TrimSpace(string(text)))
	if _, err := c.Cluster.GetStatus(t.Context(), &atollv1.GetStatusRequest{}); err != nil {
		t.Errorf("with the new credential: %v", err)
	}
	export.Release(dev)
	mustStop(t, second)
	_ = first.Stop() // alone it has no majority
}

// Until the old authority ends everything of it is good, and what users get is of the new
// one already. A server that is away is waited for; only controllers get keys.
func TestAuthorityWaits(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t), "--nbd", freePort(t), "--nbd-auth", "users"), Options{})
	defer mustStop(t, first)
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	people(t, first)
	replace := func(after time.Duration) []*atollv1.Authority {
		t.Helper()
		r, err := client(t, first).Members.ReplaceAuthority(t.Context(), &atollv1.ReplaceAuthorityRequest{After: durationpb.New(after)})
		if err != nil {
			t.Fatal(err)
		}
		return r.Authorities
	}
	old := first.home.Identity.Member().CAHash()
	eventually(t, "both are listed", func() bool { return len(first.cat.State().Certificates) >= 2 })
	next := replace(time.Hour)[1].Hash
	ready := func() bool {
		_, waits := first.cat.State().Authorities.Step(first.cat.State(), time.Now())
		return len(waits) == 0
	}
	eventually(t, "all are ready", ready)
	if ca := first.home.Identity.Member().CAHash(); ca != old {
		t.Error("the new one issues before its time")
	}
	cert, err := client(t, first).Users.CertifyUser(t.Context(), &atollv1.CertifyUserRequest{Name: "alice"})
	if err != nil || strings.Count(cert.Ca, "BEGIN") != 2 {
		t.Fatalf("user's authorities: %v, %v", cert, err)
	}
	conn, err := api.NewClient("https://"+first.cfg.Listen, api.Credential{}, second.home.Identity.ClientTLS(""))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if r, err := conn.Members.ShareAuthority(t.Context(), &atollv1.ShareAuthorityRequest{Hash: next}); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("a gateway gets the key: %v, %v", r, err)
	}
	mustStop(t, second)
	// The same one is called earlier, and another server comes meanwhile.
	if again := replace(0)[1].Hash; again != next {
		t.Error("another authority is made while one is on its way")
	}
	eventually(t, "the new one issues", func() bool { return first.home.Identity.Member().CAHash() == next })
	a := first.cat.State().Authorities
	if _, waits := a.Step(first.cat.State(), time.Now()); a.Former.Hash != old || !slices.Contains(waits, second.home.ID()) {
		t.Errorf("%+v waits for %v", a, waits)
	}
	again, err := tryStart(t, second.cfg, Options{})
	if err != nil {
		t.Fatalf("start a server that was away: %v", err)
	}
	defer mustStop(t, again)
	eventually(t, "the old one is forgotten", func() bool { return len(first.cat.State().Authorities.All()) == 1 })
	if again.home.Identity.Member().CAHash() != next {
		t.Error("the server that was away shows a certificate of the old one")
	}
}
