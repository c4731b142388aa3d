//go:build linux

package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// probeTimeout is how long a call waits for a file system's statistics.
const probeTimeout = 30 * time.Second

// probe is one statfs of a staged file system.
type probe struct {
	done chan struct{} // done is closed when the fields below are set.
	stat unix.Statfs_t
	err  error
}

// statfs takes no lock of the volume. Calls share the probe that is running, so a mount that hangs
// holds one thread however often it is asked.
func (s *Service) statfs(ctx context.Context, v *volume) (*unix.Statfs_t, error) {
	if mounts, err := readMounts(); err != nil {
		return nil, err
	} else if !v.isOn(mounts.at(v.Staging)) {
		return nil, fmt.Errorf("volume %s is not mounted at %s: %w", v.ID, v.Staging, atoll.ErrNotExist)
	}
	s.mu.Lock()
	p := s.probes[v.ID]
	if p == nil {
		p = &probe{done: make(chan struct{})}
		s.probes[v.ID] = p
		go func() { // The goroutine ends when the mount answers or is aborted.
			p.err = unix.Statfs(v.Staging, &p.stat)
			s.mu.Lock()
			delete(s.probes, v.ID)
			s.mu.Unlock()
			close(p.done)
		}()
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	select {
	case <-ctx.Done():
		return nil, fmt.Errorf("the mount of volume %s does not answer: %w", v.ID, atoll.ErrTimeout)
	case <-p.done:
	}
	if p.err != nil {
		return nil, fmt.Errorf("the mount of volume %s has failed: %v: %w", v.ID, p.err, atoll.ErrUnavailable)
	}
	return &p.stat, nil
}

// NodeGetVolumeStats implements spec.NodeServer.
func (s *Service) NodeGetVolumeStats(ctx context.Context, r *spec.NodeGetVolumeStatsRequest) (*spec.NodeGetVolumeStatsResponse, error) {
	if r.VolumeId == "" || r.VolumePath == "" {
		return nil, driver.Invalid("the volume ID or the volume path is missing")
	}
	v, err := s.loadAt(r.VolumeId, r.VolumePath)
	if err != nil {
		return nil, err
	}
	if !v.helperAlive() { // the device's name may be another volume's by now
		return nil, fmt.Errorf("the helper of volume %s has died: %w", v.ID, atoll.ErrUnavailable)
	}
	if v.Access.Block {
		size, err := deviceSize(v.Device)
		return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{{Unit: spec.VolumeUsage_BYTES, Total: size}}}, err
	}
	stat, err := s.statfs(ctx, v)
	if err != nil {
		return nil, err
	}
	bytes := func(blocks uint64) int64 { return int64(blocks) * int64(stat.Frsize) }
	return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{
		{Unit: spec.VolumeUsage_BYTES, Total: bytes(stat.Blocks), Available: bytes(stat.Bavail), Used: bytes(stat.Blocks - stat.Bfree)},
		{Unit: spec.VolumeUsage_INODES, Total: int64(stat.Files), Available: int64(stat.Ffree), Used: int64(stat.Files - stat.Ffree)},
	}}, nil
}

// NodeGetVolumeHealth implements spec.NodeServer.
func (s *Service) NodeGetVolumeHealth(ctx context.Context, r *spec.NodeGetVolumeHealthRequest) (*spec.NodeGetVolumeHealthResponse, error) {
	if r.VolumeId == "" {
		return nil, driver.Invalid("the volume ID is missing")
	}
	v, err := s.load(r.VolumeId)
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, fmt.Errorf("volume %.128q on node %s: %w", r.VolumeId, s.o.NodeID, atoll.ErrNotExist)
	}
	health := &spec.VolumeHealth{VolumeId: v.ID}
	if problem := s.diagnose(ctx, v, r.VolumePublishPath); problem != nil {
		health.HealthStatuses = append(health.HealthStatuses, problem)
	}
	return &spec.NodeGetVolumeHealthResponse{VolumeHealth: health}, nil
}

// diagnose returns a staged volume's worst problem on this node, nil if it has none. target may be empty.
func (s *Service) diagnose(ctx context.Context, v *volume, target string) *spec.VolumeHealth_VolumeHealthEntry {
	inaccessible := func(reason, message string) *spec.VolumeHealth_VolumeHealthEntry {
		return &spec.VolumeHealth_VolumeHealthEntry{Status: spec.VolumeHealthErrorType_INACCESSIBLE, Reason: reason, Message: message}
	}
	switch {
	case !v.Ready:
		return inaccessible("NotStaged", "staging has not finished")
	case !v.helperAlive():
		return inaccessible("HelperDied", "the process that served it has ended; recreate its pods")
	case !v.shared():
		switch a, err := s.attachment(ctx, v); {
		case err != nil:
			return inaccessible("ClusterUnreachable", err.Error())
		case a == nil:
			return inaccessible("Fenced", "this node's device was fenced; recreate its pods")
		case !a.Connected:
			return inaccessible("Disconnected", "the device is not connected to the volume's primary; requests wait")
		}
	}
	if !v.Access.Block {
		if _, err := s.statfs(ctx, v); err != nil {
			return inaccessible("MountFailed", err.Error())
		}
	}
	if mounts, err := readMounts(); err == nil && target != "" && v.isStale(mounts, canonical(target)) {
		return inaccessible("StaleMount", "the volume was mounted again after the pod had started; recreate the pod")
	}
	count, _ := os.ReadFile(filepath.Join("/sys/fs/ext4", filepath.Base(v.Device), "errors_count")) // Only ext4 has this file.
	if text := strings.TrimSpace(string(count)); text != "" && text != "0" {
		return &spec.VolumeHealth_VolumeHealthEntry{
			Status: spec.VolumeHealthErrorType_DEGRADED, Reason: "FileSystemErrors", Message: "ext4 has recorded " + text + " errors; it needs e2fsck",
		}
	}
	return nil
}

// NodeGetStorageHealth implements spec.NodeServer.
func (s *Service) NodeGetStorageHealth(ctx context.Context, _ *spec.NodeGetStorageHealthRequest) (*spec.NodeGetStorageHealthResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var problem spec.NodeGetStorageHealthResponse_StorageBackendHealth
	switch cluster, err := s.o.Cluster.API.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{}); {
	case err != nil:
		problem.Status, problem.Reason, problem.Message = spec.StorageHealthErrorType_STORAGE_UNREACHABLE, "ClusterUnreachable", err.Error()
	case cluster.Health != "healthy":
		problem.Status, problem.Reason = spec.StorageHealthErrorType_STORAGE_DEGRADED, "ClusterUnhealthy"
		problem.Message = fmt.Sprintf("%s: %.1000s", cluster.Health, strings.Join(cluster.Reasons, "; "))
	default:
		return &spec.NodeGetStorageHealthResponse{}, nil
	}
	return &spec.NodeGetStorageHealthResponse{BackendHealth: []*spec.NodeGetStorageHealthResponse_StorageBackendHealth{&problem}}, nil
}
