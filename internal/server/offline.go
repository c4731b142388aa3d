package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// offlineStart bounds the start of a server for a check.
const offlineStart = 30 * time.Second

// CheckOffline checks media of a server that is stopped, as CheckVolume does of
// one that runs: those named, or all of them, also those in the trash and deleted
// ones that clones need. each gets the outcome of every one, in order; an
// error there means that it could not be checked. Nobody is served meanwhile, and
// at the end the data are as after a clean stop. ErrBusy when a server uses the
// directory, ErrNotExist when there is none of a server, ErrUnsupported when it
// cannot run without the others of its cluster.
func CheckOffline(ctx context.Context, cfg *Config, o Options, names []string, readAll bool, each func(name string, r *atollv1.CheckVolumeResponse, err error)) (err error) {
	if err := offlineHome(cfg); err != nil {
		return err
	}
	o.offline = true
	starting, cancel := context.WithTimeout(ctx, offlineStart)
	defer cancel()
	s, err := Start(starting, cfg, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Stop()) }()
	media, err := naming.AllMedia(ctx, s.cat)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !slices.ContainsFunc(media, func(m catalog.Medium) bool { return m.Name == name }) {
			return fmt.Errorf("volume %q: %w", name, atoll.ErrNotExist)
		}
	}
	for _, m := range media {
		if len(names) > 0 && !slices.Contains(names, m.Name) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		r, err := s.control.Checker.Check(ctx, m, readAll)
		each(m.Name, r, err)
		s.volumes.CloseID(ctx, m.ID)
	}
	return nil
}

// offlineHome refuses what is not the data of one server that can do by itself.
func offlineHome(cfg *Config) error {
	if _, err := os.Stat(filepath.Join(cfg.Data, member.RecordFile)); err != nil {
		return api.WithHint(fmt.Errorf("data directory %s: contains no server data: %w", cfg.Data, atoll.ErrNotExist), "pass the server's data directory with --data DIR")
	}
	fs, err := host.OpenDir(cfg.Data)
	if err != nil {
		return fmt.Errorf("data directory %s: %w", cfg.Data, err)
	}
	lock, err := fs.Lock("lock")
	if err != nil {
		return api.WithHint(fmt.Errorf("data directory %s: %w", cfg.Data, err), `a running server uses it; "atoll check" without --data checks a running cluster`)
	}
	if err := lock.Close(); err != nil {
		return err
	}
	_, many := os.Stat(filepath.Join(cfg.Data, member.EtcdDir, "many"))
	_, keeps := os.Stat(filepath.Join(cfg.Data, member.EtcdDir))
	if many == nil || keeps != nil || len(cfg.Etcd) > 0 {
		return api.WithHint(fmt.Errorf("data directory %s: its server is part of a multi-server cluster and cannot be checked alone: %w", cfg.Data, atoll.ErrUnsupported), `start the cluster and use "atoll check" without --data`)
	}
	for _, path := range cfg.disks() {
		if err := disks.UsedDisk(path); err != nil {
			return err
		}
	}
	return nil
}
