package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
)

// rigScenario runs in a world of the rig.
func rigScenario(name string, run func(*versionsBench, context.Context, *rig.World) error) scenario {
	return scenario{name, func(b *versionsBench, ctx context.Context) error {
		if _, inside := rig.Inside(); !inside {
			return b.runInWorld(ctx, name)
		}
		w, err := rig.NewWorld()
		if err != nil {
			return err
		}
		return run(b, ctx, w)
	}}
}

// hardwareScenario measures three servers on links of 1 Gbit/s and modelled disks.
func hardwareScenario(name string, model rig.Model) scenario {
	return rigScenario(name, func(b *versionsBench, ctx context.Context, w *rig.World) error {
		for range b.rounds {
			h := &hardware{versionsBench: b, Cluster: rig.Cluster{World: w, Mbits: 1000, Model: model, Args: []string{"--scrub-rate", "0"}}}
			if err := h.round(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// runInWorld runs this program again in a world of the rig, where it measures and prints one scenario.
func (b *versionsBench) runInWorld(ctx context.Context, name string) error {
	if rig.Unable() != "" {
		return fmt.Errorf("%w: %s", errSkipped, rig.Unable())
	}
	dir, err := os.MkdirTemp("", "atoll-rig-") // Sockets need a short path.
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	args := slices.Concat(os.Args[1:], []string{"-only", "^" + name + "$", "-dir", b.dir})
	code, err := rig.Enter(ctx, b.bin, dir, os.Stdout, args...)
	if code != 0 {
		return fmt.Errorf("exit code %d", code)
	}
	return err
}

// hardware is one round of a hardwareScenario. All clients are at the first server.
type hardware struct {
	*versionsBench
	rig.Cluster
}

func (h *hardware) round(ctx context.Context) error {
	defer h.Kill()
	if err := h.Add(ctx, rig.Full, rig.Full, rig.Full); err != nil {
		return err
	}
	if _, err := h.Servers[0].Atoll(ctx, "volume", "create", "writer", "64M", "--cache", "writethrough"); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{h.copyAndRead, h.besideScrub, h.besideRepair, h.besideDrain} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// volumeBytes is the size of each of the four volumes that are filled together.
func (h *hardware) volumeBytes() int64 { return max(192/h.scale, 16) << 20 }

func (h *hardware) copyAndRead(ctx context.Context) error {
	primary := h.Servers[0]
	volumes, err := primary.CreateVolumes(ctx, "copy", 4, h.volumeBytes())
	if err != nil {
		return err
	}
	size, begun := float64(4*h.volumeBytes()), time.Now()
	counts, err := h.Count(func() error { return primary.Copy(ctx, volumes...) })
	if err != nil {
		return err
	}
	h.table.add("four copies", "MB/s", goal{}, size/megab/time.Since(begun).Seconds())
	h.table.add("copies: network", "bytes per byte", goal{most: 2.3}, float64(counts.Network)/size)
	short, err := primary.Metric(ctx, "atoll_segment_short_total")
	if err := errors.Join(err, h.finishRepairs(ctx)); err != nil {
		return err
	}
	h.table.add("copies: replica missing", "segments", goal{}, short)

	size, begun = float64(h.volumeBytes()), time.Now()
	counts, err = h.Count(func() error { return primary.Verify(ctx, volumes[0]) })
	if err != nil {
		return err
	}
	h.table.add("deep reads", "MB/s", goal{}, size/megab/time.Since(begun).Seconds())
	h.table.add("deep reads: disks", "bytes per byte", goal{most: 1.1}, float64(counts.DiskRead)/size)
	return nil
}

// finishRepairs waits until the cluster has nothing to do, with the disks' delays off.
func (h *hardware) finishRepairs(ctx context.Context) error {
	h.SetFast(true)
	defer h.SetFast(false)
	return errors.Join(h.Healthy(ctx), h.Idle(ctx))
}

// besideScrub lets all servers scrub at the default rate, and turns the scrub off again.
func (h *hardware) besideScrub(ctx context.Context) error {
	restart := func(rate string) error {
		h.SetFast(true)
		defer h.SetFast(false)
		for _, s := range h.Servers {
			s.Args = append(s.Args, "--scrub-rate", rate, "--scrub-every", "1s")
			if err := errors.Join(s.Stop(), s.Start(ctx)); err != nil {
				return err
			}
		}
		return h.Healthy(ctx)
	}
	scrubbed := func() (float64, error) { return float64(h.Disks[0].ReadBytes.Load()), nil }
	if err := h.beside(ctx, "scrub", scrubbed, func() error { return restart("32M") }); err != nil {
		return err
	}
	return restart("0")
}

// besideRepair brings back a server that has missed four copies.
func (h *hardware) besideRepair(ctx context.Context) error {
	return h.beside(ctx, "repair", h.repaired(ctx), func() error {
		h.SetFast(true)
		defer h.SetFast(false)
		volumes, err := h.Servers[0].CreateVolumes(ctx, "missed", 4, h.volumeBytes())
		if err != nil {
			return err
		}
		return errors.Join(h.Servers[2].Stop(), h.Servers[0].Copy(ctx, volumes...), h.Servers[2].Start(ctx))
	})
}

// besideDrain moves the third server's data to a fourth.
func (h *hardware) besideDrain(ctx context.Context) error {
	return h.beside(ctx, "drain", h.repaired(ctx), func() error {
		if err := h.Add(ctx, rig.Storage); err != nil {
			return err
		}
		_, err := h.Servers[0].Atoll(ctx, "host", "drain", h.Servers[2].Name)
		return err
	})
}

// repaired returns a counter of the bytes that all servers have copied.
func (h *hardware) repaired(ctx context.Context) func() (float64, error) {
	return func() (sum float64, _ error) {
		for _, s := range h.Servers {
			n, err := s.Metric(ctx, "atoll_repair_bytes_total")
			if err != nil {
				return 0, err
			}
			sum += n
		}
		return sum, nil
	}
}

// beside measures the writer alone, then beside the work that start causes, and then that work alone.
// progress counts the work's bytes.
func (h *hardware) beside(ctx context.Context, work string, progress func() (float64, error), start func() error) error {
	if err := h.finishRepairs(ctx); err != nil {
		return err
	}
	alone, err := h.smallWrites(ctx)
	if err := errors.Join(err, start()); err != nil {
		return err
	}
	rateDuring := func(fn func() error) (float64, error) {
		before, first := progress()
		begun := time.Now()
		err := fn()
		after, last := progress()
		return (after - before) / megab / time.Since(begun).Seconds(), errors.Join(first, err, last)
	}
	_, err = rig.Eventually(ctx, 3*time.Minute, work+" begins", func(ctx context.Context) error {
		rate, err := rateDuring(func() error { return retry.Sleep(ctx, 500*time.Millisecond) })
		if err == nil && rate < 8 {
			err = fmt.Errorf("%.1f MB/s", rate)
		}
		return err
	})
	if err != nil {
		return err
	}
	var disturbed []time.Duration
	busyRate, err := rateDuring(func() (err error) {
		disturbed, err = h.smallWrites(ctx)
		return err
	})
	if err := errors.Join(err, retry.Sleep(ctx, time.Second)); err != nil {
		return err
	}
	idleRate, err := rateDuring(func() error { return retry.Sleep(ctx, h.second) })
	if err != nil {
		return err
	}
	with, without := float64(len(disturbed)), float64(len(alone))
	h.table.add("writer beside "+work, "writes/s", goal{}, with/h.second.Seconds(), without/h.second.Seconds())
	h.table.add(work+": writer's rate", "of alone", goal{least: 0.7}, with/without)
	h.table.add(work+": writer's p99", "ms", goal{}, ms(disturbed[len(disturbed)*99/100]), ms(alone[len(alone)*99/100]))
	h.table.add(work+" beside the writer", "MB/s", goal{}, busyRate, idleRate)
	return nil
}

// smallWrites makes durable 4 KiB writes, one at a time, and returns their sorted latencies.
func (h *hardware) smallWrites(ctx context.Context) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, h.second+time.Minute)
	defer cancel()
	conn, err := h.Servers[0].Open(ctx, "writer")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	block := bytes.Repeat([]byte{1}, 4096)
	if err := conn.WriteAt(ctx, block, 0, true); err != nil { // This write opens a segment.
		return nil, err
	}
	var latencies []time.Duration
	for total := time.Duration(0); total < h.second; total += latencies[len(latencies)-1] {
		begun := time.Now()
		if err := conn.WriteAt(ctx, block, int64(len(latencies)*len(block))%conn.Size(), true); err != nil {
			return nil, err
		}
		latencies = append(latencies, time.Since(begun))
	}
	slices.Sort(latencies)
	return latencies, nil
}
