package server

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func addController(t *testing.T, by *Server, server, replaces string) []string {
	t.Helper()
	r, err := client(t, by).Members.AddController(t.Context(), &atollv1.AddControllerRequest{Server: server, Replaces: replaces})
	if err != nil {
		t.Fatalf("add controller %s: %v", server, err)
	}
	return apis(r)
}

func apis(r *atollv1.ListControllersResponse) (out []string) {
	for _, c := range r.Controllers {
		out = append(out, c.Api)
	}
	slices.Sort(out)
	return out
}

// Servers take and leave the office of a controller while one of them writes; the
// founder goes, and what it alone kept at first (the authority, join tokens) is with
// the others.
func TestControllersComeAndGo(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t)), Options{})
	join := func(via *Server, roles string) *Server {
		return start(t, testConfig(t, testDir(t), "--roles", roles, "--join", via.cfg.Listen, "--token", token(t, via, 0)), Options{})
	}
	second, third := join(first, "gateway"), join(first, "gateway")
	create(t, second, "disk1", "writethrough")
	dev := open(t, second, "disk1")
	defer export.Release(dev)
	write := func() {
		t.Helper()
		fill(t, dev, 3, true)
		verify(t, dev, 3)
	}
	write()
	addController(t, first, second.cfg.Listen, "")
	write()
	// Asked at a server that is none itself.
	got := addController(t, third, third.cfg.Listen, "")
	want := []string{first.cfg.Listen, second.cfg.Listen, third.cfg.Listen}
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("controllers %v, want %v", got, want)
	}
	write()
	_, err := client(t, first).Members.AddController(t.Context(), &atollv1.AddControllerRequest{Server: second.cfg.Listen})
	if !errors.Is(err, atoll.ErrExist) {
		t.Errorf("the same once more: %v", err)
	}
	r, err := client(t, second).Members.RemoveController(t.Context(), &atollv1.RemoveControllerRequest{Server: first.cfg.Listen})
	if err != nil {
		t.Fatal(err)
	}
	if got := apis(r); slices.Contains(got, first.cfg.Listen) || len(got) != 2 {
		t.Errorf("controllers %v after the first left", got)
	}
	if first.home.Authority() != nil || slices.Contains(first.session().Process().Roles, member.ControllerRole) {
		t.Error("the first still has what controllers have")
	}
	write()
	// The first admits through the others, and its disks still serve.
	fourth := join(first, "gateway")
	if fourth.cluster.ID != first.cluster.ID {
		t.Error("another cluster")
	}
	eventually(t, "one of the two is elected", func() bool { return second.leads() || third.leads() })
	// It finds its way at the next start, too.
	addr, cfg := first.cfg.Listen, first.cfg
	export.Release(dev)
	mustStop(t, first)
	if first, err = tryStart(t, cfg, Options{}); err != nil {
		t.Fatalf("start %s again: %v", addr, err)
	}
	defer mustStop(t, first)
	if first.membership.Controls() {
		t.Error("it is a controller again")
	}
	dev = open(t, second, "disk1")
	verify(t, dev, 3)
	mustStop(t, fourth)
}

// A controller that was removed while it was away comes back as none.
func TestDismissed(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, first)
	join := func() *Server {
		return start(t, testConfig(t, testDir(t), "--roles", "controller,gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	}
	second := join()
	third := join()
	eventually(t, "three full members", func() bool {
		ms, err := first.membership.Etcd().Members(t.Context())
		return err == nil && len(ms) == 3 && !slices.ContainsFunc(ms, func(m kv.Member) bool { return m.Learner })
	})
	id := third.home.ID()
	mustStop(t, third)
	eventually(t, "its end is known", func() bool {
		return !slices.ContainsFunc(first.membership.OtherControllers(), func(a string) bool { return a == third.members.Addr() })
	})
	if _, err := client(t, first).Members.RemoveController(t.Context(), &atollv1.RemoveControllerRequest{Server: id}); err != nil {
		t.Fatal(err)
	}
	again, err := tryStart(t, third.cfg, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if again.membership.Controls() {
		t.Error("it takes itself for a controller")
	}
	mustStop(t, again)
	if _, err := client(t, first).Members.RemoveController(t.Context(), &atollv1.RemoveControllerRequest{Server: second.home.ID()}); err != nil {
		t.Fatal(err)
	}
	_, err = client(t, first).Members.RemoveController(t.Context(), &atollv1.RemoveControllerRequest{Server: first.home.ID()})
	if !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("the last one: %v", err)
	}
	mustStop(t, second)
}

// A certificate that has little time left is renewed while its server runs, also
// where the authority is not; new connections show it.
func TestCertificatesAreRenewed(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t)), Options{renewLook: 50 * time.Millisecond})
	defer mustStop(t, first)
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{renewLook: 50 * time.Millisecond})
	defer mustStop(t, second)
	for _, s := range []*Server{first, second} {
		m := s.home.Identity.Member()
		req, err := m.Request()
		if err != nil {
			t.Fatal(err)
		}
		// It has little time left, so it is renewed at once.
		cert, err := first.home.Authority().IssueRequest(req.PEM(), pki.Grant{Member: m.ID(), Roles: m.Roles(), Life: time.Minute}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		short, err := req.Accept(cert, m.CAPEM(), m.CAHash())
		if err != nil {
			t.Fatal(err)
		}
		if err := s.home.Identity.Replace(short); err != nil {
			t.Fatal(err)
		}
		eventually(t, "renewed", func() bool { return time.Until(s.home.Identity.Member().Expires()) > 24*time.Hour })
		saved, err := pki.LoadMember(s.home.Path(member.KeysDir))
		if err != nil || !saved.Expires().Equal(s.home.Identity.Member().Expires()) {
			t.Errorf("on disk: %v", err)
		}
		if got := s.home.Identity.Member(); got.ID() != m.ID() || !slices.Equal(got.Roles(), m.Roles()) {
			t.Errorf("renewed as %s %v", got.ID(), got.Roles())
		}
	}
	if _, err := client(t, second).Cluster.CreateToken(t.Context(), &atollv1.CreateTokenRequest{}); err != nil {
		t.Errorf("the second does not reach the catalog: %v", err)
	}
}

// What happens is told: by whom, to what, and in order.
func TestEvents(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	in, err := c.Members.ListEvents(ctx, &atollv1.ListEventsRequest{Follow: true, Kinds: []string{"call"}, Object: "disk1"})
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if e, err := in.Receive(); err != nil || e.Id != "" {
		t.Fatalf("begins with %v, %v", e, err)
	}
	if _, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk1", SizeBytes: 64 << 20}); err != nil {
		t.Fatal(err)
	}
	if e, err := in.Receive(); err != nil || e.Text != "create volume" || e.Actor != "root" || e.Level != "info" {
		t.Fatalf("got %v, %v", e, err)
	}
	if _, err := c.Members.AddController(ctx, &atollv1.AddControllerRequest{Server: "nobody"}); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("add nobody: %v", err)
	}
	// Who shows nothing on TCP is refused, and that is noted.
	stranger := dialAPI(t, s.cfg.Listen, "")
	if _, err := stranger.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk1"}); !errors.Is(err, atoll.ErrDenied) {
		t.Fatalf("a stranger deletes: %v", err)
	}
	eventually(t, "the refusal is noted", func() bool {
		list, _, err := s.cat.Events(ctx, "")
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range list {
			if strings.Contains(e.Text, "atoll1:") {
				t.Errorf("a secret in event %q", e.Text)
			}
			if e.Kind == "security" && strings.HasPrefix(e.Actor, "127.0.0.1:") {
				return true
			}
		}
		return false
	})
}
