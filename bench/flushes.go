package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
)

// sharedFlushes counts the device flushes of a batch while four volumes are busy on the same modelled SSDs.
// The first round is the worst, since a new volume begins with several small segments.
func (b *versionsBench) sharedFlushes(ctx context.Context, w *rig.World) error {
	const volumes, writeSize = 4, 128 << 10
	if err := installed("fio"); err != nil {
		return err
	}
	c := &rig.Cluster{World: w, Mbits: cmp.Or(b.mbits, 1000), Model: rig.SSD(), Args: []string{"--follow-after", "0"}}
	if err := c.Add(ctx, rig.Full, rig.Full, rig.Full); err != nil {
		return err
	}
	s := c.Servers[0]
	names, err := s.CreateVolumes(ctx, "busy", volumes, gib)
	if err != nil {
		return err
	}
	d := fioDisk{size: gib}
	for _, name := range names {
		d.args = slices.Concat(d.args, []string{"--name=" + name}, nbdDisk(s.VolumeURI(name), gib).args, []string{"--buffer_pattern=0x01"})
	}
	d.args = d.args[1:] // The first job has a name already.
	for range b.rounds {
		if err := c.Idle(ctx); err != nil {
			return err
		}
		before, err := appendedBatches(ctx, c)
		if err != nil {
			return err
		}
		var writes sample
		counts, err := c.Count(func() (err error) {
			writes, err = d.measure(ctx, workload{pattern: "randwrite", blockSize: writeSize, depth: 1}, b.second)
			return err
		})
		after, failure := appendedBatches(ctx, c)
		if err = errors.Join(err, failure); err != nil {
			return err
		}
		b.table.add("four volumes, flushes", "/batch", goal{most: 0.9}, float64(counts.Flushes)/(after-before))
		b.table.add("their writes of 128 KiB", "/s", goal{}, writes.rate())
		b.table.add("their disk bytes for a replica's byte", "×", goal{}, float64(counts.DiskWritten)/float64(3*writes.operations*writeSize))
	}
	return nil
}

// appendedBatches returns how many batches the nodes have made durable, each replica counted.
func appendedBatches(ctx context.Context, c *rig.Cluster) (sum float64, err error) {
	for _, s := range c.Servers {
		n, err := s.Metric(ctx, "atoll_append_duration_seconds_count")
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// slowFlushes writes one stream to disks whose flushes take 30 ms. They hold a stream back as 5 ms would on faster machines.
func (b *versionsBench) slowFlushes(ctx context.Context, w *rig.World) error {
	if err := installed("fio"); err != nil {
		return err
	}
	l := &linked{Cluster: rig.Cluster{World: w, Mbits: cmp.Or(b.mbits, 1000), Model: rig.SSD()}}
	l.Model.Flush = 30 * time.Millisecond
	if err := l.Add(ctx, rig.Full, rig.Full, rig.Full); err != nil {
		return err
	}
	names, err := l.Servers[0].CreateVolumes(ctx, "stream", 1, 4*gib)
	if err != nil {
		return err
	}
	d := nbdDisk(l.Servers[0].VolumeURI(names[0]), 4*gib)
	d.args = append(d.args, "--buffer_pattern=0x01")
	return b.interleave(ctx, &l.Cluster, []trial{{"stream, 30 ms flushes", "links", goal{least: 0.8}, func() (float64, error) {
		s, err := d.measure(ctx, workload{pattern: "write", blockSize: piece, depth: 32}, b.second)
		return s.rate() * piece / l.bytesPerSecond(), err
	}}})
}
