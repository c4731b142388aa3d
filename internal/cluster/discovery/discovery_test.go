package discovery

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// network is three peers a, b and c, and a name service for them.
type network struct {
	t      *testing.T
	secret string
	names  sync.Map
}

func newNetwork(t *testing.T) *network {
	return &network{t: t, secret: secretFile(t, strings.Repeat("s", minSecret))}
}

func secretFile(t *testing.T, secret string) string {
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func (n *network) address(peer string) string {
	if addr, ok := n.names.Load(peer); ok {
		return addr.(string)
	}
	return "unix:" + n.secret + ".nobody"
}

func (n *network) start(name string, changes ...func(*Options)) *Service {
	o := Options{
		Net: host.TCP{}, Listen: "127.0.0.1:0", Self: name, Peers: []string{"a", "b", "c"}, Address: n.address,
		SecretFile: n.secret, Log: slog.New(slog.DiscardHandler),
	}
	for _, change := range changes {
		change(&o)
	}
	s, err := Start(o)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = s.Close() })
	n.names.Store(name, s.listener.Addr().String())
	return s
}

// startNew starts a peer that has looked for the cluster once.
func (n *network) startNew(name string, changes ...func(*Options)) *Service {
	s := n.start(name, changes...)
	s.round(n.t.Context(), Candidate{Join: refuse})
	return s
}

func refuse(context.Context, string, string) error { return atoll.ErrBusy }

func inviteWith(token string) Inviter {
	return func(context.Context) (string, error) { return token, nil }
}

func TestPeersFormOneCluster(t *testing.T) {
	n := newNetwork(t)
	var wg sync.WaitGroup
	var clusters [3]string
	for i, name := range []string{"c", "b", "a"} {
		s := n.start(name)
		wg.Go(func() {
			err := s.Enter(t.Context(), Candidate{
				Create: func() error { clusters[i] = "of " + name; return nil },
				Join:   func(_ context.Context, _, token string) error { clusters[i] = token; return nil },
			})
			if err != nil || s.isNew.Load() {
				t.Errorf("%s: %v, new: %v", name, err, s.isNew.Load())
			}
			s.Invite(inviteWith(clusters[i]))
		})
	}
	wg.Wait()
	if clusters != [3]string{"of a", "of a", "of a"} {
		t.Errorf("clusters: %q", clusters)
	}
}

// The first peer is empty and b is new. What c does decides whether a cluster is created.
func TestWhenTheFirstPeerCreates(t *testing.T) {
	for name, tc := range map[string]struct {
		c        func(*network)
		hasData  bool
		obstacle string
	}{
		"new":            {c: func(n *network) { n.startNew("c") }},
		"own disks used": {c: func(n *network) { n.startNew("c") }, hasData: true, obstacle: "this server's disks"},
		"down":           {c: func(*network) {}, obstacle: "peer c: dial"},
		"without quorum": {c: func(n *network) { n.start("c") }, obstacle: "peer c: it is starting"},
		"disks used": {c: func(n *network) {
			n.start("c").round(n.t.Context(), Candidate{HasData: true})
		}, obstacle: "peer c: it is starting"},
		"cannot invite": {c: func(n *network) {
			n.start("c").Invite(func(context.Context) (string, error) { return "", atoll.ErrUnavailable })
		}, obstacle: "peer c: it is starting"},
		"refuses the join": {c: func(n *network) { n.start("c").Invite(inviteWith("token")) }, obstacle: "peer c: " + atoll.ErrBusy.Error()},
		"stale name":       {c: func(n *network) { n.names.Store("c", n.address("b")) }, obstacle: `peer c: "b" answers`},
		"another list": {c: func(n *network) {
			n.startNew("c", func(o *Options) { o.Peers = []string{"c", "a", "b"} })
		}, obstacle: "its first peer is c"},
		"another secret": {c: func(n *network) {
			n.startNew("c", func(o *Options) { o.SecretFile = secretFile(n.t, strings.Repeat("x", minSecret)) })
		}, obstacle: "peer c: it has another secret"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			n.startNew("b")
			tc.c(n)
			joined, obstacle := n.start("a").round(t.Context(), Candidate{HasData: tc.hasData, Join: refuse})
			if joined || (obstacle == nil) != (tc.obstacle == "") || obstacle != nil && !strings.Contains(obstacle.Error(), tc.obstacle) {
				t.Errorf("joined: %v; obstacle: %v, want %q", joined, obstacle, tc.obstacle)
			}
		})
	}
}

func TestOnlyTheFirstPeerCreates(t *testing.T) {
	n := newNetwork(t)
	n.startNew("a")
	n.startNew("c")
	if _, obstacle := n.start("b").round(t.Context(), Candidate{}); obstacle == nil {
		t.Error("b may create the cluster")
	}
}

// The first peer loses its disk after it has admitted b, and before b has recorded that.
func TestJoiningPeerIsNotNew(t *testing.T) {
	n := newNetwork(t)
	n.startNew("c")
	n.start("a").Invite(inviteWith("token"))
	joined, _ := n.start("b").round(t.Context(), Candidate{Join: func(context.Context, string, string) error {
		if _, obstacle := n.start("a").round(t.Context(), Candidate{}); obstacle == nil {
			t.Error("a may create a second cluster")
		}
		return nil
	}})
	if !joined {
		t.Error("b has not joined")
	}
}

func TestNoTokenWithoutTheSecret(t *testing.T) {
	n := newNetwork(t)
	n.start("a").Invite(inviteWith("token"))
	otherFile := secretFile(t, strings.Repeat("x", minSecret))
	other, err := tlsConfig(otherFile)
	if err != nil {
		t.Fatal(err)
	}
	other.VerifyConnection = nil
	fetch := func(conf *tls.Config) []byte {
		conn, err := tls.Dial("tcp", n.address("a"), conf)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		got, _ := io.ReadAll(conn)
		return got
	}
	if got := append(fetch(other), fetch(&tls.Config{InsecureSkipVerify: true})...); len(got) > 0 {
		t.Errorf("a client without the secret got %s", got)
	}
	if err := os.Rename(otherFile, n.secret); err != nil {
		t.Fatal(err)
	}
	if got, want := string(fetch(other)), `{"self":"a","first":"a","token":"token"}`+"\n"; got != want {
		t.Errorf("after the secret was replaced: %q, want %q", got, want)
	}
}

func TestShortSecret(t *testing.T) {
	err := CheckSecret(secretFile(t, "hunter2"))
	if !errors.Is(err, atoll.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
		t.Error(err)
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add([]byte(`{"self":"a","first":"a","new":true}`))
	f.Add([]byte(`{"self":"b","new":true,"token":"t"}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if a, err := readAnswer(bytes.NewReader(data), "a"); err == nil && a.Self != "a" || err != nil && a != (answer{}) {
			t.Errorf("%+v, %v", a, err)
		}
	})
}
