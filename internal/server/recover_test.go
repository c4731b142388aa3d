package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func hostConfig(t *testing.T, name string, args ...string) *Config {
	t.Helper()
	return testConfig(t, testDir(t), append(args, "--redis", "none", "--host", name)...)
}

// waitingServer is a call of StartAndWait that runs in the background.
type waitingServer struct {
	cancel context.CancelFunc
	mu     sync.Mutex
	log    strings.Builder
	server *Server
	err    error
}

func (w *waitingServer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.Write(p)
}

func startWaiting(t *testing.T, cfg *Config) *waitingServer {
	ctx, cancel := context.WithCancel(t.Context())
	w := &waitingServer{cancel: cancel}
	go func() {
		s, err := StartAndWait(ctx, cfg, Options{Log: slog.New(slog.NewTextHandler(w, nil))})
		w.mu.Lock()
		defer w.mu.Unlock()
		w.server, w.err = s, err
		cancel()
	}()
	t.Cleanup(func() {
		w.mu.Lock()
		s := w.server
		if t.Failed() {
			fmt.Fprintf(t.Output(), "log of the server in %s:\n%s", cfg.Data, w.log.String())
		}
		w.mu.Unlock()
		if s != nil {
			_ = s.Stop()
		}
	})
	return w
}

// awaitLog waits for a line of the log that says that the server waits for addr.
func (w *waitingServer) awaitLog(t *testing.T, addr string) {
	t.Helper()
	eventually(t, "the log names "+addr, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return slices.ContainsFunc(strings.Split(w.log.String(), "\n"), func(line string) bool {
			return strings.Contains(line, "a majority of the controllers") && strings.Contains(line, addr)
		})
	})
}

func (w *waitingServer) result(t *testing.T) (*Server, error) {
	t.Helper()
	eventually(t, "the start ends", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.server != nil || w.err != nil
	})
	return w.server, w.err
}

func writeVolume(t *testing.T, s *Server, name string, pieces int) {
	t.Helper()
	dev := open(t, s, name)
	defer export.Release(dev)
	fill(t, dev, pieces, true)
}

// awaitVolume waits until a volume opens, checks what writeVolume wrote, and writes again.
func awaitVolume(t *testing.T, s *Server, name string, pieces int) {
	t.Helper()
	eventually(t, name+" opens", func() bool {
		dev, _, err := openExport(t.Context(), s, name)
		if err != nil {
			return false
		}
		defer export.Release(dev)
		verify(t, dev, pieces)
		fill(t, dev, pieces, true)
		return true
	})
}

func wantRecovery(t *testing.T, r member.Recovery, want error) {
	t.Helper()
	if _, err := member.Recover(t.Context(), r); !errors.Is(err, want) {
		t.Fatalf("recover %+v: %v, want %v", r, err, want)
	}
}

func TestServersStartInAnyOrder(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	a, b := hostConfig(t, "a", "--roles", "controller"), hostConfig(t, "b", "--roles", "controller")
	servers := startControllers(t, a, b)
	c := hostConfig(t, "c", "--roles", "gateway", "--join", a.Listen, "--token", token(t, servers[0], 0))
	mustStop(t, start(t, c, Options{}))
	_ = servers[1].Stop()
	gateway := startWaiting(t, c)
	_ = servers[0].Stop()

	interrupted := startWaiting(t, b)
	interrupted.awaitLog(t, listen.PortAfter(a.Listen, 2))
	interrupted.cancel()
	if _, err := interrupted.result(t); !errors.Is(err, context.Canceled) {
		t.Fatalf("interrupted start: %v", err)
	}
	early := startWaiting(t, b)
	gateway.awaitLog(t, listen.PortAfter(a.Listen, 1))
	for _, w := range []*waitingServer{startWaiting(t, a), early, gateway} {
		if _, err := w.result(t); err != nil {
			t.Fatal(err)
		}
	}
}

// The recovered controller has missed the latest changes. One other survivor keeps running, and
// another returns later.
func TestRecoverFromLaggingSurvivor(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	a, b, c := hostConfig(t, "a"), hostConfig(t, "b", "--roles", "controller,gateway"), hostConfig(t, "c", "--roles", "controller")
	servers := startControllers(t, a, b, c)
	running := servers[0]
	create(t, running, "disk", "writethrough")
	writeVolume(t, running, "disk", 2)
	eventually(t, "b knows the volume", func() bool {
		_, err := servers[1].cat.MediumByName(t.Context(), "disk")
		return err == nil
	})
	wantRecovery(t, member.Recovery{Data: b.Data}, atoll.ErrBusy)
	mustStop(t, servers[1])
	running.volumes.CloseID(t.Context(), mediumIDOf(t, running, "disk"))
	writeVolume(t, running, "disk", 20)
	wantRecovery(t, member.Recovery{Data: b.Data}, atoll.ErrConflict)
	_ = servers[2].Stop()

	wantRecovery(t, member.Recovery{Data: b.Data}, nil)
	recovered := start(t, b, Options{})
	awaitVolume(t, recovered, "disk", 20)
	if returned := start(t, c, Options{}); returned.membership.Controls() || running.membership.Controls() {
		t.Error("a controller of the old catalog has kept its role")
	}
	if got := addController(t, recovered, a.Listen, ""); len(got) != 2 {
		t.Errorf("controllers: %v", got)
	}
}

func mediumIDOf(t *testing.T, s *Server, name string) atoll.MediumID {
	t.Helper()
	m, err := s.cat.MediumByName(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return m.ID
}

// Two of three hosts are lost with their disks, while a volume is open.
func TestRecoverWithLostHosts(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	config := func(name string, args ...string) *Config {
		return hostConfig(t, name, append(args, "--disk", testDir(t), "--replicas", "3")...)
	}
	a := config("a")
	servers := startControllers(t, a, config("b"), config("c"))
	create(t, servers[0], "disk", "writethrough")
	writeVolume(t, servers[0], "disk", 10)
	for _, s := range slices.Backward(servers) {
		_ = s.Stop()
	}
	wantRecovery(t, member.Recovery{Data: a.Data, LostHosts: []string{"b", "typo"}}, atoll.ErrInvalid)
	wantRecovery(t, member.Recovery{Data: a.Data, LostHosts: []string{"a"}}, atoll.ErrInvalid)
	wantRecovery(t, member.Recovery{Data: a.Data, LostHosts: []string{"b"}}, nil)
	wantRecovery(t, member.Recovery{Data: a.Data, LostHosts: []string{"b", "c"}}, nil)
	recovered := start(t, a, Options{})
	for _, name := range []string{"d", "e"} {
		start(t, config(name, "--roles", "node", "--join", a.Listen, "--token", token(t, recovered, 0)), Options{})
	}
	awaitVolume(t, recovered, "disk", 10)
}

// A controller that waits for its old quorum rejoins when a backup is restored. Then the restored
// controller is lost too, and the survivor continues from its automatic backup.
func TestRejoinAfterRestore(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	a, b := hostConfig(t, "a", "--roles", "controller"), hostConfig(t, "b")
	servers := startControllers(t, a, b)
	var file bytes.Buffer
	manual := filepath.Join(testDir(t), "manual.meta")
	if err := errors.Join(servers[0].membership.WriteBackup(t.Context(), &file), os.WriteFile(manual, file.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	_, _ = servers[1].Stop(), servers[0].Stop()
	waiting := startWaiting(t, b)
	waiting.awaitLog(t, listen.PortAfter(a.Listen, 2))
	again := hostConfig(t, "a", "--roles", "controller", "--listen", a.Listen)
	if _, err := Restore(t.Context(), again, Options{Log: testLog(t)}, &file); err != nil {
		t.Fatal(err)
	}
	restored := start(t, again, Options{})
	survivor, err := waiting.result(t)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "reconciled", func() bool { return survivor.cat.State().Restored == nil })
	create(t, survivor, "unwritten", "writethrough")
	create(t, survivor, "disk", "writethrough")
	if err := survivor.membership.TakeBackup(t.Context()); err != nil {
		t.Fatal(err)
	}
	writeVolume(t, survivor, "disk", 10)
	mustStop(t, survivor)
	mustStop(t, restored)

	wantRecovery(t, member.Recovery{Data: b.Data}, atoll.ErrInvalid)
	wantRecovery(t, member.Recovery{Data: b.Data, CAFrom: manual}, nil)
	// A quorum of the older catalog does not depose the recovered controller.
	start(t, again, Options{})
	recovered := start(t, b, Options{})
	if !recovered.membership.Controls() {
		t.Fatal("the recovered server is no controller")
	}
	awaitVolume(t, recovered, "disk", 10)
	awaitVolume(t, recovered, "unwritten", 0)
}
