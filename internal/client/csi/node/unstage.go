//go:build linux

package node

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// stopTimeout is how long a helper may take to end when all is durable. It does not end while
// another mount namespace has a copy of its mount, as containers of monitoring agents may.
const stopTimeout = 10 * time.Second

// NodeUnstageVolume implements spec.NodeServer.
func (s *Service) NodeUnstageVolume(ctx context.Context, r *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	if err := requirePath(r.VolumeId, "staging path", r.StagingTargetPath); err != nil {
		return nil, err
	}
	return &spec.NodeUnstageVolumeResponse{}, s.exclusively(ctx, r.VolumeId, func() error {
		v, err := s.load(r.VolumeId)
		if err != nil || v == nil || v.Staging != canonical(r.StagingTargetPath) {
			return err
		}
		mounts, err := readMounts()
		if err != nil {
			return err
		}
		if targets := v.published(mounts); len(targets) > 0 {
			return refuse("volume %s is still published at %s", v.ID, targets[0])
		}
		if err := s.release(ctx, v); err != nil {
			return err
		}
		return os.RemoveAll(v.dir)
	})
}

// release unmounts the staging path, ends the helper and gives up the attachment.
func (s *Service) release(ctx context.Context, v *volume) error {
	ctx = context.WithoutCancel(ctx) // a caller's deadline must not cost pods their writes
	if v.Ready && v.helperAlive() && !s.fenced(ctx, v) {
		if err := s.flushAndUnmount(ctx, v); err != nil {
			s.serveFreezes(v)
			return err
		}
		v.Ready = false
		if err := errors.Join(v.save(), v.removeReadOnlyDevice()); err != nil {
			return err
		}
		limited, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		if err := v.stopHelper(limited); err != nil {
			s.o.Log.Warn("helper does not end, and is killed", "volume", v.ID, "name", v.Name)
		}
	}
	if err := v.discard(ctx); err != nil {
		return err
	}
	s.stopFreezes(v.ID)
	if text, _ := os.ReadFile(v.file(logFile)); len(text) > 0 {
		s.o.Log.Info("helper ended", "volume", v.ID, "name", v.Name, "log", string(text[max(0, len(text)-2000):]))
	}
	s.dropAttachment(ctx, v)
	v.Ready, v.Device, v.DeviceID, v.Attachment = false, "", 0, ""
	return errors.Join(os.RemoveAll(v.file(runtimeDir)), os.RemoveAll(v.file(logFile)), v.save())
}

// flushAndUnmount waits for the cluster as long as a pod's own fsync would, and kills a helper that
// has not answered by then. A flush that has failed cannot be repeated, so that is only logged.
func (s *Service) flushAndUnmount(ctx context.Context, v *volume) error {
	ctx, cancel := context.WithTimeout(ctx, s.o.IOTimeout+min(s.o.IOTimeout, time.Minute))
	defer cancel()
	mounts, err := readMounts()
	if err != nil {
		return err
	}
	mounted := v.isOn(mounts.at(v.Staging))
	var lost error
	err = killingAtEnd(ctx, v, func() error {
		switch {
		case v.Access.ReadOnly:
		case v.Access.Block:
			lost = host.SyncPath(v.Device)
		case mounted && v.shared():
			lost = errors.Join(syncFileSystem(v.Staging), fuse.Sync(ctx, v.Staging))
		case mounted:
			lost = errors.Join(syncFileSystem(v.Staging), host.SyncPath(v.Device))
		}
		s.stopFreezes(v.ID)
		if !mounted {
			return nil
		}
		v.thaw() // a frozen file system would keep its device
		return unmount(ctx, v.Staging, 0)
	})
	if ctx.Err() != nil {
		lost, err = errors.Join(lost, err), nil
	}
	if lost != nil {
		s.o.Log.Error("volume not flushed; writes that pods had not synced may be lost", "volume", v.ID, "name", v.Name, "err", lost)
	}
	return err
}

// discard kills the helper if it lives, and removes what it leaves.
func (v *volume) discard(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	v.killHelper()
	if err := v.stopHelper(ctx); err != nil {
		return err
	}
	mounts, err := readMounts()
	if err != nil {
		return err
	}
	if v.isOn(mounts.at(v.Staging)) {
		v.thaw()
		if err := unmount(ctx, v.Staging, unix.MNT_DETACH); err != nil {
			return err
		}
	}
	for _, m := range mounts { // The helper may have mounted these after killHelper read the mount table.
		if strings.HasPrefix(m.dir, v.dir+"/") {
			if err := unmount(ctx, m.dir, unix.MNT_DETACH); err != nil {
				return err
			}
		}
	}
	return v.removeReadOnlyDevice()
}
