//go:build linux

package node

import (
	"fmt"
	"path"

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
