package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/listen"
	filesfront "github.com/atollstore/atoll/internal/server/frontend/files"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// logged is a log that can be looked at while it is written.
type logged struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *logged) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// watched starts a server whose log can be looked at.
func watched(t *testing.T) (*Server, *logged) {
	t.Helper()
	log := &logged{}
	s, err := tryStart(t, testConfig(t, testDir(t)), Options{Log: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})), Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Stop() })
	return s, log
}

// Of all identities that somebody can show at a port for servers, and at the API without
// the token, only that of a server of this cluster is let in; the others are refused and
// that is logged.
func TestStrangers(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s, log := watched(t)
	own := s.home.Authority()
	other, err := pki.NewCA(own.Cluster(), time.Now()) // it claims to be this cluster's
	if err != nil {
		t.Fatal(err)
	}
	member := func(ca *pki.CA, when time.Time, roles ...string) *pki.Identity {
		t.Helper()
		m, err := ca.IssueMember(pki.Grant{Member: "guest", Roles: roles}, when)
		if err != nil {
			t.Fatal(err)
		}
		return pki.NewIdentity(m, nil)
	}
	user, err := own.IssueUser("bob", time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(user.Cert, user.Key)
	if err != nil {
		t.Fatal(err)
	}
	bob := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}}
	for _, who := range []struct {
		name string
		conf *tls.Config
		ok   bool
	}{
		{"no certificate", &tls.Config{InsecureSkipVerify: true}, false},
		{"another authority", member(other, time.Now(), "node").ClientTLS(""), false},
		{"expired", member(own, time.Now().Add(-2*pki.MemberLife), "node").ClientTLS(""), false},
		{"no server's role", member(own, time.Now(), "printer").ClientTLS(""), false},
		{"a user", bob, false},
		{"renewed while a clock was ahead", member(own, time.Now().Add(pki.MemberLife), "node").ClientTLS(""), true},
		{"a server", member(own, time.Now(), "node").ClientTLS(""), true},
	} {
		for _, proto := range []string{listen.ProtoWire, listen.ProtoEtcd, filesfront.ALPN} {
			conf := who.conf.Clone()
			conf.InsecureSkipVerify, conf.VerifyConnection, conf.NextProtos = true, nil, []string{proto}
			if got := greeted(t, s.members.Addr(), conf); got != who.ok {
				t.Errorf("%s at the port of members (%s): let in %v", who.name, proto, got)
			}
		}
		conf := who.conf.Clone()
		conf.InsecureSkipVerify, conf.VerifyConnection = true, nil
		c, err := api.NewClient("https://"+s.cfg.Listen, api.Credential{}, conf)
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Cluster.GetStatus(t.Context(), &atollv1.GetStatusRequest{})
		c.Close()
		if (err == nil) != who.ok {
			t.Errorf("%s at the API: %v", who.name, err)
		}
	}
	eventually(t, "the refusals are logged", func() bool { return strings.Count(log.String(), "member refused") >= 10 })
}

// greeted reports whether a port of members keeps a connection.
func greeted(t *testing.T, addr string, conf *tls.Config) bool {
	t.Helper()
	c, err := tls.Dial("tcp", addr, conf)
	if err != nil {
		return false
	}
	defer c.Close()
	// In TLS 1.3 the refusal comes with the first read; one who is let in is waited for.
	_ = c.SetReadDeadline(time.Now().Add(2 * time.Second))
	_, err = c.Read(make([]byte, 1))
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}

// One token admits one server, however many come with it at once; used, expired, forged
// and cut ones admit none, and no secret is in the log.
func TestTokenRace(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testTokenRace)
}

func testTokenRace(t *testing.T) {
	s, log := watched(t)
	text := token(t, s, 0)
	join := func(text string) error {
		req, err := pki.NewRequest()
		if err != nil {
			t.Fatal(err)
		}
		c := dialAPI(t, s.cfg.Listen, "")
		_, err = c.Cluster.Join(t.Context(), &atollv1.JoinRequest{Token: text, Csr: req.PEM(), Roles: []string{"node"}})
		return err
	}
	tok, err := pki.ParseToken(text)
	if err != nil {
		t.Fatal(err)
	}
	forged := tok
	forged.Secret = pki.Secret(strings.Repeat("a", len(tok.Secret)))
	if err := join(forged.Text()); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("a forged token: %v", err)
	}
	var wg sync.WaitGroup
	errs := make([]error, 12)
	for i := range errs {
		wg.Go(func() { errs[i] = join(text) })
	}
	wg.Wait()
	in := 0
	for _, err := range errs {
		if err == nil {
			in++
		} else if !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("one of many: %v", err)
		}
	}
	if in != 1 {
		t.Errorf("one token admitted %d servers", in)
	}
	for what, secret := range map[string]string{"token": string(tok.Secret), "credential": s.home.Token[72:]} {
		if strings.Contains(log.String(), secret) {
			t.Errorf("the log shows the secret of the %s", what)
		}
	}
}

// Names are names: whatever they look like, they are refused or taken as they are, and
// no file of the machine is touched by them.
func TestPathTricks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testPathTricks)
}

func testPathTricks(t *testing.T) {
	s, _ := watched(t)
	outside := filepath.Join(filepath.Dir(s.cfg.Data), "outside")
	before := filesIn(t, s.cfg.Data)
	c, ctx := client(t, s), t.Context()
	for _, name := range []string{
		"..", ".", "../outside", "a/../../outside", "/etc/passwd", outside, "a//b", "a/", "/", "", "%2e%2e%2foutside", "..\\outside",
		"a\x00b", "a\nb", "\u202eevil", strings.Repeat("x", 300), strings.Repeat("x/", 2000) + "y", "@last", "a@../b", "\xff\xfe", "con", "-rf", "--help", "$(id)", "a;b",
	} {
		calls := map[string]error{}
		_, calls["create volume"] = c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20})
		_, calls["make directory"] = c.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "d/" + name, Parents: true})
		_, calls["create user"] = c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name, Password: "x"})
		_, calls["add controller"] = c.Members.AddController(ctx, &atollv1.AddControllerRequest{Server: name})
		_, calls["remove trash"] = c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: name})
		for call, err := range calls {
			for _, kind := range []error{atoll.ErrIO, atoll.ErrCorrupt, atoll.ErrUnreachable, atoll.ErrTimeout} {
				if errors.Is(err, kind) {
					t.Errorf("%s %.40q: %v", call, name, err)
				}
			}
		}
		if v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name}); err == nil && v.Name != name {
			t.Errorf("volume %q answers to %q", v.Name, name)
		}
	}
	if _, err := os.Stat(outside); !os.IsNotExist(err) {
		t.Errorf("%s: %v", outside, err)
	}
	for _, f := range filesIn(t, s.cfg.Data) {
		if !slices.Contains(before, f) && !strings.HasPrefix(f, "disks/") && !strings.HasPrefix(f, "etcd/") {
			t.Errorf("file %s was made", f)
		}
	}
}

func filesIn(t *testing.T, dir string) (out []string) {
	t.Helper()
	_ = filepath.WalkDir(dir, func(path string, _ os.DirEntry, _ error) error { // files come and go
		rel, _ := filepath.Rel(dir, path)
		out = append(out, rel)
		return nil
	})
	return out
}

// Clients that say nothing, say it slowly or say too much are borne: others are served
// meanwhile, and what is too large is refused without being read to its end.
func TestRudeClients(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s, _ := watched(t)
	for _, addr := range []string{s.cfg.Listen, s.members.Addr()} {
		for range 300 {
			c, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
		}
	}
	slow, err := net.Dial("tcp", s.cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer slow.Close()
	if _, err := io.WriteString(slow, "POST /atoll.v1.ClusterService/GetStatus HTTP/1.1\r\nHost: localhost\r\nX-A: "); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c := dialAPI(t, s.cfg.Listen, s.home.Token)
	eventually(t, "an honest client is served", func() bool {
		_, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		return err == nil
	})
	_, err = c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "big", SizeBytes: 1 << 20, Description: strings.Repeat("x", 3<<20)})
	if err == nil {
		t.Error("a request of 3 MiB was taken")
	}
	huge, err := net.Dial("tcp", s.cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer huge.Close()
	go func() { // until the server has had enough
		_, _ = fmt.Fprintf(huge, "GET / HTTP/1.1\r\nHost: localhost\r\nX-A: %s\r\n\r\n", strings.Repeat("x", 1<<20))
	}()
	_ = huge.SetReadDeadline(time.Now().Add(patience))
	answer, _ := io.ReadAll(huge)
	if len(answer) > 0 && !bytes.Contains(answer, []byte(" 431 ")) {
		t.Errorf("a header of 1 MiB: %.80s", answer)
	}
	_ = slow.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.ReadAll(slow); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a client that never ends its header is waited for")
	}
}

// Neither strangers who connect and say nothing nor the many connections of a large
// cluster keep a server out.
func TestCrowd(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s, _ := watched(t)
	m, err := s.home.Authority().IssueMember(pki.Grant{Member: "guest", Roles: []string{"node"}}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	conf := pki.NewIdentity(m, nil).ClientTLS("")
	conf.NextProtos = []string{listen.ProtoEtcd}
	peers := listen.PortAfter(s.cfg.Listen, 2)
	for range 300 { // tunnels to the catalog, which stay open
		c, err := tls.Dial("tcp", s.members.Addr(), conf)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	if !greeted(t, s.members.Addr(), conf) {
		t.Error("a server is refused because many others are connected")
	}
	for _, addr := range []string{s.members.Addr(), peers, s.cfg.Listen} {
		for range 1100 {
			c, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
		}
		own := conf.Clone()
		if addr == peers {
			own.NextProtos = nil
		} else if addr == s.cfg.Listen {
			own.NextProtos = []string{"h2"}
		}
		c, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp", addr, own)
		if err != nil {
			t.Errorf("a server is refused at %s because of strangers: %v", addr, err)
			continue
		}
		_ = c.Close()
	}
}
