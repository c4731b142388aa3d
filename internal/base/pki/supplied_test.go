package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

// Apple allows a span of 825 days, in which both ends count.
func TestSpanAtAnyAge(t *testing.T) {
	ca := must[*CA](t)(NewCA(cluster1, epoch))
	for age := time.Duration(0); age < CALife-MemberLife; age += 50 * day {
		now := epoch.Add(age)
		for _, life := range []time.Duration{0, MaxMemberLife} {
			m := must[*Member](t)(ca.IssueMember(Grant{Member: "a", Life: life}, now))
			if span := m.Expires().Sub(m.Begins()) + time.Second; span > 825*day || m.Due(now) {
				t.Fatalf("at %v: the span is %v, due %v", now, span, m.Due(now))
			}
			if life == 0 && m.Begins().After(now.Add(-min(age, 365*day))) {
				t.Fatalf("at %v: it begins on %v, so a clock that is a year ahead would spoil it", now, m.Begins())
			}
		}
	}
}

func TestDue(t *testing.T) {
	ca, now := must[*CA](t)(NewCA(cluster1, epoch)), epoch.Add(600*day)
	issue := func(at time.Time) *Member { return must[*Member](t)(ca.IssueMember(Grant{Member: "a"}, at)) }
	released := issue(now)
	released.leaf.NotBefore = ca.cert.NotBefore // Release 0.2.0 issued these.
	for name, c := range map[string]struct {
		m    *Member
		at   time.Time
		want bool
	}{
		"new":                          {issue(now), now, false},
		"near its end":                 {issue(now), now.Add(250 * day), true},
		"too long a span":              {released, now, true},
		"too long, but the clock is 0": {released, time.Unix(0, 0), false},
		"from the future":              {issue(now.Add(900 * day)), now, true},
	} {
		if got := c.m.Due(c.at); got != c.want {
			t.Errorf("%s: due is %v", name, got)
		}
	}
}

// selfSigned returns a certificate for storage.example.com and its key.
func selfSigned(t *testing.T) (cert, key []byte) {
	k := must[*ecdsa.PrivateKey](t)(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	tmpl := &x509.Certificate{SerialNumber: serial(), DNSNames: []string{"*.example.com"}, IPAddresses: []net.IP{{192, 0, 2, 1}},
		NotBefore: time.Now().Add(-day), NotAfter: time.Now().Add(day)}
	der := must[[]byte](t)(x509.CreateCertificate(rand.Reader, tmpl, tmpl, &k.PublicKey, k))
	return encodePEM(typeCert, der), encodePEM(typeKey, must[[]byte](t)(x509.MarshalPKCS8PrivateKey(k)))
}

func TestSupplied(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, data []byte) string {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	ca := must[*CA](t)(NewCA(cluster1, time.Now()))
	id := NewIdentity(must[*Member](t)(ca.IssueMember(Grant{Member: "a", Hosts: []string{"host-a"}}, time.Now())), nil)
	cert, key := selfSigned(t)
	var log bytes.Buffer
	s := must[*Supplied](t)(LoadSupplied(write("cert", cert), write("key", key), slog.New(slog.NewTextHandler(&log, nil))))
	now := time.Now()
	s.now = func() time.Time { now = now.Add(reloadEvery); return now }
	id.Supply(s)
	trusting := func(cas []byte) *tls.Config {
		c := &tls.Config{RootCAs: x509.NewCertPool()}
		c.RootCAs.AppendCertsFromPEM(cas)
		return c
	}
	accepts := func(who, name string, client *tls.Config) {
		t.Helper()
		client.ServerName = name
		for _, server := range []*tls.Config{id.OpenTLS(), id.GatewayTLS(nil)} {
			if err := errors.Join(talk(t, server, client)); err != nil {
				t.Errorf("%s at %s: %v", who, name, err)
			}
		}
	}
	const name = "storage.example.com"
	strict := trusting(cert)
	strict.MinVersion, strict.NextProtos = tls.VersionTLS13, []string{"http/1.1"}
	accepts("a public client", name, trusting(cert))
	accepts("curl --tlsv1.3", name, strict)
	accepts("--ca-file with the public CA", name, must[*tls.Config](t)(TrustTLS(write("public", cert))))
	accepts("--ca-file with the cluster's CA", name, must[*tls.Config](t)(TrustTLS(write("ca", ca.CertPEM()))))
	accepts("a server", name, id.ClientTLS("a"))
	accepts("a credential", name, PinnedTLS(ca.Hash(), nil))
	accepts("a client of the cluster's CA", "host-a", trusting(ca.CertPEM()))

	newCert, newKey := selfSigned(t)
	write("cert", newCert)
	accepts("a client during a renewal", name, trusting(cert))
	if _, err := s.Current(); err == nil || strings.Count(log.String(), "not reloaded") != 1 {
		t.Errorf("with another's key: %v; the log has %s", err, &log)
	}
	write("key", newKey)
	accepts("a client after a renewal", name, trusting(newCert))
}

// A public CA certifies anybody, so its certificate for one address must not pass at another.
func TestTrustChecksIPAddresses(t *testing.T) {
	cert, key := selfSigned(t)
	file := filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(file, cert, 0o600); err != nil {
		t.Fatal(err)
	}
	leaf := must[*x509.Certificate](t)(x509.ParseCertificate(must[tls.Certificate](t)(tls.X509KeyPair(cert, key)).Certificate[0]))
	for host, want := range map[string]bool{"192.0.2.1": true, "192.0.2.2": false} {
		client := must[*tls.Config](t)(TrustTLS(file, host))
		if err := client.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}); (err == nil) != want {
			t.Errorf("at %s: %v", host, err)
		}
	}
}
