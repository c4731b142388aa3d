package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// fillEtcd overwrites a key until etcd raises its alarm.
func fillEtcd(t *testing.T, client *kv.Etcd) {
	t.Helper()
	for {
		_, err := client.Txn(t.Context(), kv.Txn{Then: []kv.Op{{Key: "/filler", Value: make([]byte, 1<<20)}}})
		if errors.Is(err, atoll.ErrNoSpace) {
			return
		}
		if err != nil && !errors.Is(err, atoll.ErrTimeout) {
			t.Fatal(err)
		}
	}
}

// A server starts on an etcd whose NOSPACE alarm is raised, and its volumes can be read
// and removed. While it runs it clears the alarm, too.
func TestNoSpaceAlarmIsCleared(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	const quota = 16 << 20
	for _, kind := range []string{"embedded", "external"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, dir, args := t.Context(), testDir(t), []string{"--redis", "none"}
			etcd := func(o kv.EtcdOptions) *kv.EtcdServer {
				o.Quota = quota
				e, err := kv.StartEtcd(ctx, o)
				if err != nil {
					t.Fatal(err)
				}
				return e
			}
			var external *kv.EtcdServer
			if kind == "external" {
				socket := testDir(t) + "/etcd.sock"
				external = etcd(kv.EtcdOptions{Dir: testDir(t), Name: "one", ClientSocket: socket})
				t.Cleanup(func() { _ = external.Close() })
				args = append(args, "--etcd", "unix://"+socket)
			}
			cfg := testConfig(t, dir, args...)
			s := start(t, cfg, Options{etcdQuota: quota})
			create(t, s, "disk", "writethrough")
			dev := open(t, s, "disk")
			fill(t, dev, 2, true)
			export.Release(dev)
			mustStop(t, s)
			if external != nil {
				fillEtcd(t, external.KV())
			} else {
				e := etcd(kv.EtcdOptions{Dir: filepath.Join(dir, member.EtcdDir), Name: s.home.ID()})
				fillEtcd(t, e.KV())
				if err := e.Close(); err != nil {
					t.Fatal(err)
				}
			}

			s = start(t, cfg, Options{etcdQuota: quota})
			dev = open(t, s, "disk")
			verify(t, dev, 2)
			export.Release(dev)
			eventually(t, "an event reports the alarm", func() bool {
				events, _, _ := s.cat.Events(ctx, "")
				return slices.ContainsFunc(events, func(e catalog.Event) bool { return strings.Contains(e.Text, "alarm cleared") })
			})

			resume, err := s.membership.PauseMaintenance(ctx)
			if err != nil {
				t.Fatal(err)
			}
			fillEtcd(t, s.membership.Etcd())
			resume()
			eventually(t, "the volume is removed", func() bool {
				_, err := s.control.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true})
				return err == nil
			})
			eventually(t, "the status shows a small etcd without alarms", func() bool {
				st, err := s.membership.EtcdStatus(ctx)
				return err == nil && len(st.Alarms) == 0 && st.Quota == quota && st.Size < quota/4
			})
		})
	}
}

// A user who fills the catalog is stopped at a share of it. Others go on, and removing
// media lets the user in again.
func TestUserCannotFillCatalog(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	s := start(t, testConfig(t, testDir(t), "--redis", "none"), Options{etcdQuota: 32 << 20})
	ctx, b := t.Context(), s.control
	add := func(name, owner string, description int) error {
		_, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Owner: owner, SizeBytes: 1 << 20, Description: strings.Repeat("x", description)})
		return err
	}
	if err := add("big", "eve", 1<<20); !errors.Is(err, atoll.ErrTooLarge) {
		t.Fatalf("create with a description of 1 MiB: %v", err)
	}
	const n = 100 // At 60 KiB each, these exceed the share of 4 MiB by more than the growth that starts a census.
	for i := range n {
		if err := add(fmt.Sprint("v", i), "eve", 60<<10); err != nil && !errors.Is(err, atoll.ErrNoSpace) {
			t.Fatal(err)
		}
	}
	_, err := b.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "v0", Properties: map[string]string{"description": strings.Repeat("x", 1<<20)}})
	if !errors.Is(err, atoll.ErrTooLarge) {
		t.Fatalf("set a description of 1 MiB: %v", err)
	}
	eventually(t, "eve is over her share", func() bool { return slices.Equal(s.cat.State().Fullness.Owners, []string{"eve"}) })
	if err := add("more", "eve", 0); !errors.Is(err, atoll.ErrNoSpace) {
		t.Fatalf("create over the share: %v", err)
	}
	if err := add("other", "bob", 0); err != nil {
		t.Fatal(err)
	}
	for i := range n / 2 {
		if _, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: fmt.Sprint("v", i), Now: true}); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "eve creates again", func() bool { return add("more", "eve", 0) == nil })
}

// Callers at two servers create, clone, rename and remove in one directory, which does
// not exist at first. Nobody touches another's name, so every call succeeds.
func TestConcurrentChangesOfOneDirectory(t *testing.T) {
	tiertest.Standard(t)
	first := start(t, testConfig(t, testDir(t), "--redis", "none"), Options{})
	second := start(t, testConfig(t, testDir(t), "--redis", "none", "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	ctx, callers := t.Context(), 300
	if tiertest.FullSize() {
		callers = 2000
	}
	create(t, first, "base", "writethrough")
	if _, err := first.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"base"}}); err != nil {
		t.Fatal(err)
	}
	all := func(what string, want int, call func(b *service.API, i int) error) {
		t.Helper()
		var wg sync.WaitGroup
		errs := make([]error, callers)
		for i := range callers {
			wg.Go(func() { errs[i] = call([]*Server{first, second}[i%2].control, i) })
		}
		wg.Wait()
		if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
			t.Fatalf("%s: %d of %d failed, the first with: %v", what, len(errs), callers, errs[0])
		}
		numbers := map[uint64]bool{}
		for after := ""; ; {
			list, next, err := first.cat.List(ctx, "a/b", after, 0)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range list {
				numbers[e.Medium.Number] = true
			}
			if after = next; next == "" {
				break
			}
		}
		if len(numbers) != want {
			t.Fatalf("%s: %d media with distinct numbers, want %d", what, len(numbers), want)
		}
	}
	all("create", callers, func(b *service.API, i int) error {
		_, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: fmt.Sprint("a/b/v", i), SizeBytes: 1 << 20})
		return err
	})
	all("clone", 2*callers, func(b *service.API, i int) error {
		source := "base@1"
		if i%10 == 0 {
			source = "base" // This makes a version, which changes the parent's head.
		}
		_, err := b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: source, Name: fmt.Sprint("a/b/c", i)})
		return err
	})
	all("rename", 2*callers, func(b *service.API, i int) error {
		_, err := b.Names.Rename(ctx, &atollv1.RenameRequest{From: fmt.Sprint("a/b/v", i), To: fmt.Sprint("a/b/w", i)})
		return err
	})
	all("remove", 0, func(b *service.API, i int) error {
		_, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: fmt.Sprint("a/b/w", i)})
		if err == nil {
			_, err = b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: fmt.Sprint("a/b/c", i), Now: true})
		}
		return err
	})
}

func TestEtcdSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "atoll.toml")
	if err := os.WriteFile(file, []byte("etcd = [\"https://127.0.0.1:1\"]\netcd-user = \"atoll\"\netcd-password = \"sesame\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := load(t, nil, "--config", file)
	if err != nil || cfg.EtcdUser != "atoll" || cfg.EtcdPassword != "sesame" || !cfg.EtcdMaintain {
		t.Fatalf("%+v, %v", cfg, err)
	}
	if shown := fmt.Sprint(cfg.Settings()); strings.Contains(shown, "sesame") {
		t.Errorf("the password is shown: %s", shown)
	}
	for _, args := range [][]string{{"--etcd-user", "atoll"}, {"--config", file, "--etcd-password-file", file}} {
		if _, err := load(t, nil, args...); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %v", args, err)
		}
	}
}
