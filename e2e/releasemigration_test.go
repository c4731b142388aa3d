package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/cluster/migrate"
)

// migrateRestored checks that a backup has a release's format level, and is migrated after its restore.
func migrateRestored(t *testing.T, path string, r release) {
	t.Helper()
	ctx, memory := t.Context(), kv.NewMemory(kv.MemoryOptions{})
	defer memory.Close()
	file, err := os.Open(path)
	must(t, err)
	defer file.Close()
	backup, err := catalog.ReadBackup(file)
	must(t, err)
	must(t, catalog.Load(ctx, memory.Client("restore"), backup))
	cat, err := catalog.Open(ctx, memory.Client("server"), nil)
	must(t, err)
	defer cat.Close()
	before := cat.State().Cluster.Level
	must(t, migrate.Run(ctx, cat, migrate.Options{Log: slog.New(slog.DiscardHandler)})) // A restored catalog needs no backup.
	if after, err := cat.StoredLevel(ctx); err != nil || before != r.level || after != catalog.MinLevel {
		t.Errorf("the backup has the format level %d, and %d after its migration: %v", before, after, err)
	}
}

// interruptMigration migrates a stopped cluster on its own etcd members, which run in this process. The first attempt dies in
// its first step, and each further one a step later. The last dies before its server would have opened a session.
func interruptMigration(t *testing.T, c *cluster, r release) {
	members, closers := make([]*member.Membership, len(c.all)), make([]func() error, len(c.all))
	defer c.together(func(s *server) {
		if stop := closers[slices.Index(c.all, s)]; stop != nil {
			if err := stop(); err != nil {
				t.Errorf("stop the etcd member of %s: %v", s.data, err)
			}
		}
	})
	c.together(func(s *server) {
		var err error
		i := slices.Index(c.all, s)
		if members[i], closers[i], err = openMembership(t.Context(), s, archivedHosts[i]); err != nil {
			t.Errorf("start the etcd member of %s: %v", s.data, err)
		}
	})

	first, steps := members[0], 0
	observer, _ := members[1].Catalog()
	for ; ; steps++ {
		killed := &killedMigration{KV: first.Etcd(), server: first, data: c.all[0].data, stepsLeft: steps}
		err := killed.run(t.Context())
		level, readErr := observer.StoredLevel(t.Context())
		must(t, readErr)
		if err == nil && level == catalog.MinLevel {
			break
		}
		if !errors.Is(err, atoll.ErrClosed) || killed.stepsLeft >= 0 || level != r.level {
			t.Fatalf("after %d steps the format level is %d: %v", steps, level, err)
		}
	}
	if steps < 2 || len(c.all[0].backups()) == 0 {
		t.Fatalf("the migration took %d steps, and saved the backups %q", steps, c.all[0].backups())
	}
}

// openMembership is the start of a server up to its migration. stop is not nil if there is something to undo.
func openMembership(ctx context.Context, s *server, name string) (m *member.Membership, stop func() error, err error) {
	cfg := &member.Config{Data: s.data, Host: name, Roles: []string{member.ControllerRole}, Listen: s.api(), Net: host.TCP{}}
	dataDir, err := member.OpenHome(ctx, cfg)
	if err != nil {
		return nil, nil, err
	}
	var group sync.WaitGroup
	log := slog.New(slog.NewTextHandler(s.log, nil))
	m = member.New(member.Options{
		Config: cfg, DataDir: dataDir, Group: &group, Log: log, Level: catalog.Level,
		Session: func() *catalog.Session { return nil }, Leads: func() bool { return false },
		Note: func(context.Context, catalog.Event) {}, Fail: func(err error) { log.Error("etcd member failed", "err", err) },
	})
	return m, func() error {
		err := m.CloseCatalog()
		group.Wait()
		return errors.Join(err, dataDir.Close())
	}, m.OpenCatalog(ctx)
}

// killedMigration is an attempt that dies after some steps, which are the backup and each write to etcd.
type killedMigration struct {
	kv.KV
	server    *member.Membership
	data      string
	stepsLeft int // It is negative once the attempt has died.
}

func (k *killedMigration) run(ctx context.Context) error {
	cat, err := catalog.Open(ctx, k, nil)
	if err != nil {
		return err
	}
	defer cat.Close()
	return migrate.Run(ctx, cat, migrate.Options{Backup: k.backUp, Log: slog.New(slog.DiscardHandler)})
}

func (k *killedMigration) backUp(ctx context.Context) error {
	if k.stepsLeft--; k.stepsLeft >= 0 {
		return k.server.TakeBackup(ctx)
	}
	dir := filepath.Join(k.data, "backups")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "partial"), []byte("half a backup"), 0o600)); err != nil {
		return err
	}
	return atoll.ErrClosed
}

func (k *killedMigration) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	if len(txn.Then) > 0 {
		if k.stepsLeft--; k.stepsLeft < 0 {
			return kv.TxnResult{}, atoll.ErrClosed
		}
	}
	return k.KV.Txn(ctx, txn)
}
