package pki

import (
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// connect makes a connection by TCP and returns both sides after the handshake, or the
// errors.
func connect(t *testing.T, l net.Listener, server, client *tls.Config) (in, out *tls.Conn, errIn, errOut error) {
	t.Helper()
	raw := must[net.Conn](t)(net.Dial("tcp", l.Addr().String()))
	far := must[net.Conn](t)(l.Accept())
	t.Cleanup(func() { _, _ = raw.Close(), far.Close() })
	in, out = tls.Server(far, server), tls.Client(raw, client)
	done := make(chan error, 1)
	go func() { done <- in.Handshake() }()
	errOut = out.Handshake()
	return in, out, <-done, errOut
}

// ends reports whether the other side ends a connection.
func ends(c net.Conn) bool {
	_ = c.SetReadDeadline(time.Now().Add(5 * time.Second))
	_, err := c.Read(make([]byte, 1))
	var timeout net.Error
	return err != nil && (!errors.As(err, &timeout) || !timeout.Timeout())
}

// Revoked certificates are refused by both sides, at all kinds of listeners, and what
// came in with them is ended; others go on, and a user's next certificate is right.
func TestRevoke(t *testing.T) {
	now := time.Now()
	ca := must[*CA](t)(NewCA(cluster1, now))
	member := func(id string) *Identity {
		return NewIdentity(must[*Member](t)(ca.IssueMember(Grant{Member: id, Roles: []string{"node"}}, now)), nil)
	}
	user := func(name string, at time.Time) *tls.Config {
		c := must[UserCert](t)(ca.IssueUser(name, time.Hour, at))
		return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{must[tls.Certificate](t)(tls.X509KeyPair(c.Cert, c.Key))}}
	}
	l := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	a, b, c := member("a"), member("b"), member("c")
	old, bob := user("alice", now), user("bob", now)
	cases := []struct {
		name           string
		server, client *tls.Config
		void           bool
	}{
		{"member", a.ServerTLS(), b.ClientTLS(""), true},
		{"member among peers", a.PeerTLS(), b.ClientTLS(""), true},
		{"member at an open listener", a.OpenTLS(), b.ClientTLS(""), true},
		{"member at a gateway", a.GatewayTLS(nil), b.ClientTLS(""), true},
		{"another member", a.ServerTLS(), c.ClientTLS(""), false},
		{"user", a.GatewayTLS(nil), old, true},
		{"another user", a.GatewayTLS(nil), bob, false},
		{"nobody", a.OpenTLS(), &tls.Config{InsecureSkipVerify: true}, false},
	}
	open := make([]*tls.Conn, len(cases))
	for i, k := range cases {
		_, out, errIn, errOut := connect(t, l, k.server, k.client)
		if errIn != nil || errOut != nil {
			t.Fatalf("%s, before: %v, %v", k.name, errIn, errOut)
		}
		open[i] = out
	}
	a.Revoke(Revoked{Members: map[string]bool{"b": true}, Users: map[string]time.Time{"alice": now.Truncate(time.Second)}})
	for i, k := range cases {
		_, _, errIn, _ := connect(t, l, k.server, k.client)
		if k.void != errors.Is(errIn, atoll.ErrIdentity) || !k.void && errIn != nil {
			t.Errorf("%s, afterwards: %v", k.name, errIn)
		}
		if k.void && !ends(open[i]) {
			t.Errorf("%s: the connection goes on", k.name)
		}
	}
	if n := len(a.visitors.open); n != 4 { // each of two twice
		t.Errorf("%d connections are remembered", n)
	}
	if _, _, _, err := connect(t, l, b.ServerTLS(), a.ClientTLS("")); !errors.Is(err, atoll.ErrIdentity) {
		t.Errorf("to a revoked server: %v", err)
	}
	if _, _, err, _ := connect(t, l, a.GatewayTLS(nil), user("alice", now.Add(time.Second))); err != nil {
		t.Errorf("a later certificate of the user: %v", err)
	}
	if _, _, err, _ := connect(t, l, a.PeerTLS(), bob); err == nil {
		t.Error("a user came in among peers")
	}
}

// Connections that were closed are forgotten.
func TestVisitorsLeave(t *testing.T) {
	now := time.Now()
	ca := must[*CA](t)(NewCA(cluster1, now))
	a := NewIdentity(must[*Member](t)(ca.IssueMember(Grant{Member: "a"}, now)), nil)
	l := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	for range 2*minSweep + 1 {
		in, _, err, _ := connect(t, l, a.ServerTLS(), a.ClientTLS(""))
		if err != nil {
			t.Fatal(err)
		}
		_ = in.Close()
	}
	if n := len(a.visitors.open); n > minSweep {
		t.Errorf("%d are remembered", n)
	}
}

// While one authority takes the place of another, members that know both talk whichever
// they show; then those of the old one are out, with the connections that they made.
func TestTwoAuthorities(t *testing.T) {
	now := time.Now()
	older, newer, foreign := must[*CA](t)(NewCA(cluster1, now)), must[*CA](t)(NewCA(cluster1, now)), must[*CA](t)(NewCA(cluster2, now))
	issue := func(ca *CA, id string, trusts ...*CA) *Member {
		m := must[*Member](t)(ca.IssueMember(Grant{Member: id, Roles: []string{"node"}}, now))
		text := ca.CertPEM()
		for _, c := range trusts {
			text = append(text, c.CertPEM()...)
		}
		return must[*Member](t)(m.Trusting(text))
	}
	l := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	server := NewIdentity(issue(older, "a"), nil)
	listeners := []*tls.Config{server.ServerTLS(), server.OpenTLS(), server.GatewayTLS(nil)} // made before the new one
	talks := func(client *tls.Config) (out *tls.Conn, all bool) {
		t.Helper()
		all = true
		for _, conf := range listeners {
			in, c, errIn, errOut := connect(t, l, conf, client)
			if errIn == nil && errOut == nil {
				go func() { _, _ = in.Read(make([]byte, 1)) }()
			}
			out, all = c, all && errIn == nil && errOut == nil
		}
		return out, all
	}
	if _, ok := talks(NewIdentity(issue(newer, "b", older), nil).ClientTLS("a")); ok {
		t.Error("a certificate of an authority that is not known is taken")
	}
	if err := server.Replace(issue(older, "a", newer)); err != nil {
		t.Fatal(err)
	}
	if _, ok := talks(NewIdentity(issue(newer, "b", older), nil).ClientTLS("a")); !ok {
		t.Error("one of the new authority is refused")
	}
	old, ok := talks(NewIdentity(issue(older, "c", newer), nil).ClientTLS("a"))
	if !ok {
		t.Error("one of the old authority is refused")
	}
	dir := t.TempDir()
	if err := server.Member().Save(dir); err != nil {
		t.Fatal(err)
	}
	if back := must[*Member](t)(LoadMember(dir)); string(back.Trusted()) != string(server.Member().Trusted()) {
		t.Error("who is trusted was not kept")
	}
	if err := server.Replace(issue(newer, "a")); err != nil {
		t.Fatal(err)
	}
	server.Forsake()
	if !ends(old) {
		t.Error("a connection of the old authority goes on")
	}
	if _, ok := talks(NewIdentity(issue(older, "c", newer), nil).ClientTLS("a")); ok {
		t.Error("one of the old authority is taken after its end")
	}
	if _, err := server.Member().Trusting(foreign.CertPEM()); !errors.Is(err, atoll.ErrIdentity) {
		t.Errorf("trust the authority of another cluster: %v", err)
	}
}
