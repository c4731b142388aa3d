//go:build linux

package node

import (
	"fmt"
	"path"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// CheckDisk returns an error unless dir, in a container, shows a directory at the top of a file
// system. kubelet makes a missing host directory wherever its path leads, which is the node's own
// disk if the intended one is not mounted at hostDir.
func CheckDisk(dir, hostDir string) error {
	mounts, err := readMounts()
	if err != nil {
		return err
	}
	if m := mounts.at(dir); m == nil || path.Dir(m.root) != "/" {
		return fmt.Errorf("no disk is mounted at %s on this node: %w", hostDir, atoll.ErrUnavailable)
	}
	return nil
}

// CheckBelowDisk is CheckDisk for a hostDir that may also lie deeper in its disk.
func CheckBelowDisk(dir, hostDir string) error {
	mounts, err := readMounts()
	if err != nil {
		return err
	}
	if !mounts.at(dir).isBelowDisk(hostDir) {
		return fmt.Errorf("no disk is mounted at or above %s on this node: %w", hostDir, atoll.ErrUnavailable)
	}
	return nil
}

// isBelowDisk reports whether m, which may be nil, shows a directory in hostDir that is not on the node's root file
// system. There its root has the whole path, after that of a subvolume, if any.
func (m *mount) isBelowDisk(hostDir string) bool {
	return m != nil && !strings.HasSuffix(path.Dir(m.root), path.Clean(hostDir))
}
