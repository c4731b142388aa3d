//go:build linux

package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// At a shutdown, systemd unmounts before it stops the network only what has the option _netdev. The kernel does not
// know that option: mount(8) keeps it in the file utab, which systemd watches. mount(8) itself is of no use here,
// because a host need not have it, and it would touch mounts that hang.

// utabLockTimeout bounds the wait for another writer of utab.
const utabLockTimeout = 2 * time.Second

// markNetworkMounts gives _netdev to the mounts that a volume has now, if the host runs systemd.
func (s *Service) markNetworkMounts(id string) {
	v, loadErr := s.load(id)
	table, tableErr := readMounts()
	err := errors.Join(loadErr, tableErr)
	if err == nil {
		var mounts mountTable
		if v != nil && !v.Access.Block {
			for _, path := range append(v.published(table), v.Staging) {
				if m := table.at(path); m != nil {
					mounts = append(mounts, *m)
				}
			}
		}
		err = s.onHost(func() error {
			if _, err := os.Stat("/run/systemd/system"); err != nil {
				return nil
			}
			return updateUtab(s.life, "/run/mount/utab", id, mounts)
		})
	}
	if err != nil {
		s.o.Log.Warn("mounts not marked _netdev; drain this node before a reboot", "volume", id, "err", err)
	}
}

// updateUtab replaces a volume's lines, with libmount's lock and notifications.
func updateUtab(ctx context.Context, path, id string, mounts mountTable) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	lock, err := os.OpenFile(path+".lock", os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close() // Closing also notifies util-linux before 2.40.
	ctx, cancel := context.WithTimeout(ctx, utabLockTimeout)
	defer cancel()
	for unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		if err := retry.Sleep(ctx, helperPoll); err != nil {
			return fmt.Errorf("lock %s: %w", path, err)
		}
	}
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	escape := strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace
	owner := " ATTRS=atoll=" + escape(id) + " "
	var fresh bytes.Buffer
	for line := range strings.Lines(string(old)) {
		if !strings.Contains(line, owner) {
			fresh.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	for _, m := range mounts {
		fmt.Fprintf(&fresh, "SRC=%s TARGET=%s ROOT=%s%sOPTS=_netdev\n", escape(m.source), escape(m.dir), escape(m.root), owner)
	}
	if bytes.Equal(old, fresh.Bytes()) {
		return nil
	}
	if err := host.ReplaceFile(path, &fresh, 0o644); err != nil {
		return err
	}
	return os.WriteFile(path+".event", nil, 0o644) // This notifies later versions.
}
