package main

import (
	"context"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
)

// idleServers measures what each of three servers sends and writes in a day without requests.
func (b *versionsBench) idleServers(ctx context.Context) error {
	if _, inside := rig.Inside(); !inside {
		return b.runInWorld(ctx, "idle servers")
	}
	w, err := rig.NewWorld()
	if err != nil {
		return err
	}
	for range b.rounds {
		if err := b.idleRound(ctx, &rig.Cluster{World: w, Mbits: 1000, Model: rig.SSD()}); err != nil {
			return err
		}
	}
	return nil
}

func (b *versionsBench) idleRound(ctx context.Context, c *rig.Cluster) error {
	defer c.Kill()
	if err := c.Add(ctx, rig.Full, rig.Full, rig.Full); err != nil {
		return err
	}
	if err := b.countIdle(ctx, c, "no media"); err != nil {
		return err
	}
	volumes, err := c.Servers[0].CreateVolumes(ctx, "idle", len(c.Servers), 16<<20)
	if err != nil {
		return err
	}
	for i, s := range c.Servers {
		conn, err := s.Open(ctx, volumes[i])
		if err != nil {
			return err
		}
		defer conn.Close()
		if err := s.Copy(ctx, volumes[i]); err != nil {
			return err
		}
	}
	return b.countIdle(ctx, c, "open volumes")
}

// countIdle lets the cluster come to rest for as long as it then measures.
func (b *versionsBench) countIdle(ctx context.Context, c *rig.Cluster, state string) error {
	wait := func() error { return retry.Sleep(ctx, b.second) }
	if err := wait(); err != nil {
		return err
	}
	counts, err := c.Count(wait)
	if err != nil {
		return err
	}
	scale := (24 * time.Hour).Seconds() / b.second.Seconds() / float64(len(c.Servers)) / megab
	b.table.add(state+": a server sends", "MB/day", goal{most: 1000}, scale*float64(counts.Network))
	b.table.add(state+": a server writes", "MB/day", goal{most: 250}, scale*float64(counts.DiskWritten))
	return nil
}
