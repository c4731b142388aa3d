package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
)

// Restore makes the data directory of a controller from a backup of the metadata:
// its catalog holds what the backup says, and says that nobody has compared it yet
// with what the nodes hold (compare.go). ErrExist when the directory is in use.
func Restore(ctx context.Context, cfg *Config, o Options, backup io.Reader) (text string, err error) {
	k, err := catalog.ReadBackup(backup)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(cfg.Data, member.RecordFile)); err == nil {
		return "", api.WithHint(fmt.Errorf("data directory %s holds a server's data: %w", cfg.Data, atoll.ErrExist), "pass a new directory; the existing one is left unchanged")
	}
	o.offline = true
	s := newServer(cfg, o)
	defer func() { err = errors.Join(err, s.Stop()) }()
	if s.home, err = member.RestoredDataDir(s.self, k); err != nil {
		return "", err
	}
	s.onStop(s.home.Close)
	s.newMembership()
	s.onStop(s.membership.CloseCatalog)
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	kv, err := s.membership.ReachCatalog(ctx)
	if err != nil {
		return "", err
	}
	if err := catalog.Load(ctx, kv, k); err != nil {
		return "", err
	}
	// The record comes last, so that a restore that was cut short is begun again.
	if err := s.home.NoteGeneration(ctx, kv); err != nil {
		return "", err
	}
	return fmt.Sprintf("cluster %v as of %s, %d records; start it with: atoll server --data %s", k.Cluster, k.Taken.Local().Format(time.DateTime), len(k.Keys), cfg.Data), nil
}

// Refill fills an external etcd, which is empty, with a backup of the metadata. The
// servers of the cluster keep their directories and start as they are afterwards; they
// compare the catalog with what the nodes hold as after Restore.
func Refill(ctx context.Context, cfg *Config, log *slog.Logger, backup io.Reader) (text string, err error) {
	k, err := catalog.ReadBackup(backup)
	if err != nil {
		return "", err
	}
	kv, err := member.DialExternalEtcd(ctx, cfg.memberConfig(), log)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, kv.Close()) }()
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	if err := catalog.Load(ctx, kv, k); err != nil {
		return "", err
	}
	return fmt.Sprintf("cluster %v as of %s, %d records; start its servers now", k.Cluster, k.Taken.Local().Format(time.DateTime), len(k.Keys)), nil
}

// loadTime bounds how long the catalog takes to be filled.
const loadTime = time.Hour
