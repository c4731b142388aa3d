package member

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// Automatic backups lack the CA's key, so that servers without the controller role can keep them.
const (
	backupsDir = "backups"
	// backupName is the layout of a file's name, for package time.
	backupName  = "catalog-20060102T150405.000Z.meta"
	backupEvery = time.Hour
	backupRetry = 10 * time.Minute
	// backupsKept and backupsBytes limit the files. The newest is kept whatever its size.
	backupsKept  = 24
	backupsBytes = 1 << 30
	// backupReserve is the free space that a backup leaves, because etcd shares the file system.
	backupReserve = 256 << 20
)

// KeepBackups takes a backup of the catalog every hour until stop is called, which waits for it.
func (s *Membership) KeepBackups() (stop func() error) {
	return periodic.Start(context.Background(), s.backUpHourly)
}

func (s *Membership) backUpHourly(ctx context.Context) {
	// Servers that start together do not read the catalog together.
	wait := time.Minute + rand.N(4*time.Minute)
	if paths := s.home.backups(); len(paths) > 0 {
		taken, _ := time.Parse(backupName, filepath.Base(paths[0]))
		wait += min(backupEvery, max(0, time.Until(taken.Add(backupEvery))))
	}
	s.opts.Jobs.Paced(ctx, wait, periodic.Pauses(backupEvery, backupRetry), periodic.Job{Name: "back up the catalog", Run: s.TakeBackup})
}

// TakeBackup adds a backup of the catalog to those in the data directory.
func (s *Membership) TakeBackup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, backupRetry)
	defer cancel()
	dir, err := host.OpenDir(s.home.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	_, free, err := dir.Space()
	if err != nil {
		return err
	}
	if status, _ := s.EtcdStatus(ctx); free < status.InUse+backupReserve {
		return fmt.Errorf("data directory %s has only %s free: %w", s.home.dir, atoll.FormatSize(free), atoll.ErrNoSpace)
	}
	path, err := s.home.addBackup(func(f *os.File) error { return s.cat.WriteBackup(ctx, f) })
	if err != nil {
		return err
	}
	return s.home.pruneBackups(path)
}

// backups lists the paths of the automatic backups, the newest first.
func (h *Home) backups() (paths []string) {
	entries, _ := os.ReadDir(h.Path(backupsDir))
	for _, entry := range slices.Backward(entries) {
		if _, err := time.Parse(backupName, entry.Name()); err == nil {
			paths = append(paths, h.Path(backupsDir, entry.Name()))
		}
	}
	return paths
}

// addBackup durably adds the file that write fills. It gets its name only when it is complete.
func (h *Home) addBackup(write func(*os.File) error) (path string, err error) {
	h.backingUp.Lock()
	defer h.backingUp.Unlock()
	if err := os.MkdirAll(h.Path(backupsDir), 0o700); err != nil {
		return "", err
	}
	f, err := os.OpenFile(h.Path(backupsDir, "partial"), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}
	if err := errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	path = h.Path(backupsDir, time.Now().UTC().Format(backupName))
	return path, errors.Join(os.Rename(f.Name(), path), host.SyncPath(h.Path(backupsDir)), host.SyncPath(h.dir))
}

// pruneBackups removes the oldest backups beyond the limits, but never keep: after a correction
// of the clock, the latest backup may have the oldest name.
func (h *Home) pruneBackups(keep string) error {
	var total int64
	for i, path := range h.backups() {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		total += info.Size()
		if path != keep && (i >= backupsKept || total > backupsBytes) {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}

// backUpEtcd adds a backup of the catalog that this server's stopped etcd member holds, and
// returns its path. It fails with ErrNotExist if there is no such catalog.
func (h *Home) backUpEtcd(ctx context.Context) (path string, err error) {
	kvs, rev, err := kv.ReadStopped(ctx, h.Path(EtcdDir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	backup, err := catalog.BackupOf(kvs, rev)
	if err != nil {
		return "", err
	}
	return h.addBackup(func(f *os.File) error { return backup.Encode(f) })
}
