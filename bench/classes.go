package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// slowDisk is what the slow class adds to each read, write and flush.
const slowDisk = 4 * time.Millisecond

// classes measures durable writes on six nodes of which three are slow, beside six that are all fast.
func (b *versionsBench) classes(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	allFast, err := b.classCluster(ctx, &undo, "all-fast", 0)
	if err != nil {
		return err
	}
	mixed, err := b.classCluster(ctx, &undo, "mixed", 3)
	if err != nil {
		return err
	}
	asFast := goal{most: 1.2}
	for round := range b.rounds {
		base, baseRate, err := b.writeLatency(ctx, allFast, fmt.Sprint("base", round), "", "")
		if err != nil {
			return err
		}
		for i, v := range []struct {
			what, class, cold string
			goal              goal
		}{
			{"class fast", "fast", "", asFast},
			{"class fast, cold slow", "fast", "slow", asFast},
			{"no class", "", "", goal{}},
			{"class slow", "slow", "", goal{}},
		} {
			p50, rate, err := b.writeLatency(ctx, mixed, fmt.Sprint("v", round, "-", i), v.class, v.cold)
			if err != nil {
				return fmt.Errorf("%s: %w", v.what, err)
			}
			b.table.add(v.what+": p50", "µs", goal{}, micros(p50), micros(base))
			b.table.add(v.what+": p50 of all-fast", "×", v.goal, float64(p50)/float64(base))
			b.table.add(v.what+": writes", "1/s", goal{}, rate, baseRate)
		}
	}
	return nil
}

// classCluster starts six nodes. If any are to be slow, it delays their disks and labels all.
func (b *versionsBench) classCluster(ctx context.Context, undo *cleanups, name string, slow uint32) (*cluster, error) {
	port, err := freePorts()
	if err != nil {
		return nil, err
	}
	c := &cluster{bin: b.bin, dir: filepath.Join(b.dir, name), port: port, demo: true, args: []string{"--nodes", "6"}}
	if err := c.first(ctx); err != nil {
		return nil, err
	}
	undo.add(c.remove)
	for id := uint32(1); id <= 6 && slow > 0 && err == nil; id++ {
		class := "fast"
		if id <= slow {
			class = "slow"
			_, err = c.client.Demo.Inject(ctx, &atollv1.InjectRequest{Node: id, Fault: "slow", Delay: durationpb.New(slowDisk)})
		}
		if err == nil {
			_, err = c.client.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id, DiskClass: &class})
		}
	}
	return c, err
}

// writeLatency returns the median time of 4 KiB writes to a new volume, one at a time, and their rate.
func (b *versionsBench) writeLatency(ctx context.Context, c *cluster, name, class, cold string) (p50 time.Duration, rate float64, err error) {
	_, err = c.client.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: gib, Cache: "writethrough", DiskClass: class, ColdClass: cold})
	if err != nil {
		return 0, 0, err
	}
	d, err := c.open(ctx, name)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, d.Close(), c.drop(ctx, name)) }()
	data := noise(page)
	defer data.Release()
	var took []time.Duration
	begun := time.Now()
	for off := int64(0); len(took) == 0 || time.Since(begun) < b.second; off = (off + 257*page) % gib {
		at := time.Now()
		if err := d.WriteAt(ctx, data.Bytes(), off, false); err != nil {
			return 0, 0, err
		}
		took = append(took, time.Since(at))
	}
	slices.Sort(took)
	return took[len(took)/2], float64(len(took)) / time.Since(begun).Seconds(), nil
}
