package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func dialAPI(t *testing.T, addr, credential string) *api.Client {
	t.Helper()
	var conf *tls.Config
	if len(credential) > 71 {
		conf = pki.PinnedTLS(credential[7:71], nil)
	}
	c, err := virtualtest.NewAPIClient(addr, api.Credential{Token: credential}, conf)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// refusesStrangers fails if someone without a certificate of the cluster can
// speak at addr.
func refusesStrangers(t *testing.T, addr, proto string) {
	t.Helper()
	c, err := tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{proto}})
	if err != nil {
		return
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	// In TLS 1.3 the refusal comes with the first read.
	if _, err = c.Read(make([]byte, 1)); err == nil {
		t.Errorf("%s at %s spoke to a stranger", proto, addr)
	} else if ne := (interface{ Timeout() bool })(nil); errors.As(err, &ne) && ne.Timeout() {
		t.Errorf("%s at %s listens to a stranger", proto, addr)
	}
}

// A second server joins with its disks; the cluster keeps copies on both, and
// the second finds its way back without a token.
func TestJoinNode(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--disk", testDir(t)), Options{})
	dir, disk := testDir(t), testDir(t)
	join := []string{"--roles", "node,gateway", "--join", first.cfg.Listen, "--disk", disk}
	second := start(t, testConfig(t, dir, append(join, "--token", token(t, first, 0))...), Options{})
	if second.cluster.ID != first.cluster.ID {
		t.Fatalf("clusters %v and %v", first.cluster.ID, second.cluster.ID)
	}
	eventually(t, "both nodes up", func() bool {
		up := 0
		for _, n := range first.cat.State().Nodes {
			if n.Up {
				up++
			}
		}
		return up == 2
	})
	create(t, second, "disk1", "writethrough")
	dev := open(t, second, "disk1")
	fill(t, dev, 20, false)
	export.Release(dev)
	c, err := second.control.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "disk1", ReadAll: true})
	if err != nil || c.CheckedBytes < 2*20<<16 || len(c.Problems)+len(c.Unchecked) > 0 {
		t.Errorf("check: %v %v", c, err)
	}
	mustStop(t, second)
	dev = open(t, first, "disk1")
	verify(t, dev, 20)
	export.Release(dev)

	second = start(t, testConfig(t, dir, join...), Options{})
	eventually(t, "open at the second", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for _, o := range first.volumes.Handles() {
			o.CloseIdle(0)
		}
		dev, _, err := openExport(ctx, second, "disk1")
		if err == nil {
			verify(t, dev, 20)
			export.Release(dev)
		}
		return err == nil
	})
	mustStop(t, second)
	mustStop(t, first)
}

// A server whose lease ends in the middle of its first start joins all the same, with its one token and its one disk.
func TestJoinOutlastsLostLease(t *testing.T) {
	virtualtest.Run(t, testJoinOutlastsLostLease)
}

func testJoinOutlastsLostLease(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--disk", testDir(t)), Options{})
	cfg := testConfig(t, testDir(t), "--roles", "node", "--join", first.cfg.Listen, "--token", token(t, first, 0), "--disk", testDir(t))
	var ended atoll.UUID
	endLease := sync.OnceFunc(func() {
		text, err := os.ReadFile(filepath.Join(cfg.Data, member.SessionFile))
		if err = errors.Join(err, ended.UnmarshalText(bytes.TrimSpace(text))); err == nil {
			err = first.cat.EndSession(t.Context(), ended)
		}
		if err != nil {
			t.Error(err)
		}
	})
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && a.Value.String() == "disk opened" { // The node's first report comes next.
			endLease()
		}
		return a
	}}))
	second, err := tryStartBy(t, StartAndWait, cfg, Options{Log: log})
	if err != nil {
		t.Fatal(err)
	}
	defer mustStop(t, second)
	if ended.IsZero() || second.session().ID() == ended {
		t.Errorf("session %v was ended, and the server has %v", ended, second.session().ID())
	}
	eventually(t, "the second node is up, and there is no third", func() bool { return nodeIsUp(first, 2) && len(first.cat.State().Nodes) == 2 })
}

// A controller joins and becomes a full member.
func TestJoinController(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t)), Options{})
	second := start(t, testConfig(t, testDir(t), "--roles", "controller", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	eventually(t, "two full members", func() bool {
		ms, err := second.membership.Etcd().Members(t.Context())
		return err == nil && len(ms) == 2 && !ms[0].Learner && !ms[1].Learner
	})
	if len(second.cat.State().Nodes) != 3 {
		t.Errorf("the second sees %d nodes", len(second.cat.State().Nodes))
	}
	// The last of two takes long to stop: it has lost its majority.
	stop(t, first, stopLimit)
	stop(t, second, stopLimit)
}

// A token admits one server, within its time, to its own cluster.
func TestTokens(t *testing.T) {
	virtualtest.Run(t, testTokens)
}

func testTokens(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	other := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, other)
	join := func(tok string) error {
		cfg := testConfig(t, testDir(t), "--roles", "node", "--join", s.cfg.Listen, "--token", tok, "--disk", testDir(t))
		joined, err := tryStart(t, cfg, Options{})
		if err == nil {
			mustStop(t, joined)
		}
		return err
	}
	tok := token(t, s, 0)
	if err := join(tok); err != nil {
		t.Fatalf("first use: %v", err)
	}
	if err := join(tok); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("second use: %v", err)
	}
	short := token(t, s, time.Millisecond)
	eventually(t, "expired", func() bool { return errors.Is(join(short), atoll.ErrDenied) })
	if err := join(token(t, other, 0)); err == nil {
		t.Error("a token of another cluster was taken")
	}
	if err := join("A1nonsense"); !errors.Is(err, atoll.ErrInvalid) && !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("nonsense: %v", err)
	}
	if _, err := s.control.Cluster.CreateToken(t.Context(), &atollv1.CreateTokenRequest{Ttl: durationpb.New(48 * time.Hour)}); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("two days: %v", err)
	}
}
