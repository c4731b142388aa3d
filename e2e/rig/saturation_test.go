package rig_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	copies    = 4
	copyBytes = 64 << 20
	readBytes = 256 << 20
)

func TestSaturatedSSDs(t *testing.T) {
	tiertest.Extended(t)
	if !rigtest.InWorld(t, rigtest.Options{}) {
		return
	}
	c := newCluster(t, 1000, rig.SSD(), rig.Full, rig.Full, rig.Full, rig.Gateway)
	t.Run("copies", func(t *testing.T) { checkCopies(t, c, "plain", 2) })
	t.Run("stalls", func(t *testing.T) {
		stallAfter(t, c.Disks[1], copyBytes)
		stallAfter(t, c.Disks[0], 3*copyBytes)
		checkCopies(t, c, "stalled", 2)
	})
	t.Run("busy processors", func(t *testing.T) {
		occupyProcessors(t)
		checkCopies(t, c, "busy", 2)
	})
	t.Run("deep reads without a replica", func(t *testing.T) { checkDeepReads(t, c, c.Servers[3]) })
}

func TestSaturatedHardDisks(t *testing.T) {
	tiertest.Extended(t)
	if !rigtest.InWorld(t, rigtest.Options{}) {
		return
	}
	c := newCluster(t, 1000, rig.HardDisk(), rig.Full, rig.Full, rig.Full)
	t.Run("copies", func(t *testing.T) { checkCopies(t, c, "plain", 2) })
	t.Run("deep reads", func(t *testing.T) { checkDeepReads(t, c, c.Servers[0]) })
}

func TestSaturatedPairLosesAServer(t *testing.T) {
	tiertest.Extended(t)
	if !rigtest.InWorld(t, rigtest.Options{}) {
		return
	}
	c := newCluster(t, 1000, rig.SSD(), rig.Full, rig.Full, rig.Witness)
	var volumes []string
	t.Run("busy processors", func(t *testing.T) {
		occupyProcessors(t)
		volumes = checkCopies(t, c, "busy", 1)
	})
	t.Run("slow link", func(t *testing.T) {
		must(t, c.Servers[0].Shape(400))
		volumes = append(volumes, checkCopies(t, c, "slow", 1)...)
	})
	c.Servers[0].Kill()
	_, err := rig.Eventually(t.Context(), time.Minute, "the survivor opens every volume", func(ctx context.Context) error {
		for _, volume := range volumes {
			conn, err := c.Servers[1].Open(ctx, volume)
			if err != nil {
				return err
			}
			conn.Close()
		}
		return nil
	})
	must(t, err)
	must(t, c.Servers[1].Verify(t.Context(), volumes...))
}

// checkCopies fills new volumes at the first server, and returns their names. No segment may
// lack a replica, and each byte must cross the network once for each remote replica.
func checkCopies(t *testing.T, c *rig.Cluster, prefix string, remoteReplicas float64) []string {
	t.Helper()
	ctx, primary := t.Context(), c.Servers[0]
	volumes, err := primary.CreateVolumes(ctx, prefix, copies, copyBytes)
	must(t, err)
	counts, err := c.Count(func() error { return primary.Copy(ctx, volumes...) })
	must(t, err)
	for _, s := range c.Servers[:int(remoteReplicas)+1] {
		short, err := s.Metric(ctx, "atoll_segment_short_total")
		must(t, err)
		if short != 0 {
			t.Errorf("%s has opened %v segments with a replica missing", s.Name, short)
		}
	}
	checkRatio(t, "network", counts.Network, copies*copyBytes, remoteReplicas, 1.15*remoteReplicas)
	return volumes
}

// checkDeepReads reads a volume at its primary, which must fetch each byte about once.
func checkDeepReads(t *testing.T, c *rig.Cluster, primary *rig.Server) {
	t.Helper()
	ctx := t.Context()
	c.SetFast(true)
	volumes, err := primary.CreateVolumes(ctx, "read", 1, readBytes)
	must(t, err)
	must(t, primary.Copy(ctx, volumes...))
	must(t, errors.Join(c.Healthy(ctx), c.Idle(ctx)))
	c.SetFast(false)
	// A read that has lost to its hedge arrives later, and counts too.
	counts, err := c.Count(func() error { return errors.Join(primary.Verify(ctx, volumes...), c.Idle(ctx)) })
	must(t, err)
	checkRatio(t, "network", counts.Network, readBytes, 0, 1.1)
	checkRatio(t, "disk", counts.DiskRead, readBytes, 0.9, 1.1) // Less would mean that a cache has answered.
}

func checkRatio(t *testing.T, what string, carried, userBytes int64, low, high float64) {
	t.Helper()
	ratio := float64(carried) / float64(userBytes)
	t.Logf("%.3f %s bytes per byte", ratio, what)
	if ratio < low || ratio > high {
		t.Errorf("want %.2f to %.2f %s bytes per byte", low, high, what)
	}
}

// stallAfter stalls a disk for 2 s once it has taken n more bytes. The test fails if that never happens.
func stallAfter(t *testing.T, disk *rig.Disk, n int64) {
	mark := disk.WrittenBytes.Load() + n
	var wg sync.WaitGroup
	wg.Go(func() {
		for disk.WrittenBytes.Load() < mark {
			if retry.Sleep(t.Context(), 10*time.Millisecond) != nil {
				return
			}
		}
		disk.Stall(2 * time.Second)
	})
	t.Cleanup(func() {
		wg.Wait()
		if disk.Stalls.Load() == 0 {
			t.Error("a disk has not stalled")
		}
	})
}
