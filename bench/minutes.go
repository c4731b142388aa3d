package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
)

// minutes measures a volume that has a day's versions of one a minute, while its schedule takes and locks
// new ones and deletes the oldest.
func (b *versionsBench) minutes(ctx context.Context) error {
	c, err := b.cluster(ctx, "minutes")
	if err != nil {
		return err
	}
	return errors.Join(b.minutesIn(ctx, c), c.remove())
}

func (b *versionsBench) minutesIn(ctx context.Context, c *cluster) error {
	size, count := max(gib/b.scale/piece, 1)*piece, max(24*60/b.scale, 1)
	e := spread(size, size)
	var volumes []disk
	for _, name := range []string{"plain", "scheduled"} {
		vol, err := c.create(ctx, name, size, "")
		if err != nil {
			return err
		}
		defer vol.Close()
		if err := fill(ctx, vol, e, 8); err != nil {
			return err
		}
		volumes = append(volumes, vol)
	}
	if err := b.takeDay(ctx, c, volumes[1], e, count); err != nil {
		return err
	}
	// The schedule will displace the day's versions, which needs a confirmation.
	if err := c.run(ctx, "schedule", "scheduled", fmt.Sprint("every=1m:", count), "--lock", "1d", "--skip-unchanged", "--yes"); err != nil {
		return err
	}
	// A round lasts a minute. The scheduled volume has the half in which its version is taken, so a version
	// weighs twice as much as for a volume that is written all the time. The plain one has the quarters before and after.
	const quarter = time.Minute / 4
	due := time.Now().Add(3 * quarter / 2).Truncate(time.Minute).Add(time.Minute)
	if err := retry.Sleep(ctx, time.Until(due.Add(-3*quarter/2))); err != nil {
		return err
	}
	for range b.rounds {
		var rates [3]float64
		for i, end := range []time.Duration{-quarter / 2, 3 * quarter / 2, 5 * quarter / 2} {
			var err error
			if rates[i], _, err = speed(ctx, volumes[i%2], e, 32, time.Until(due.Add(end))); err != nil {
				return err
			}
		}
		due = due.Add(time.Minute)
		plain := (rates[0] + rates[2]) / 2
		b.table.add("a version a minute: 4K random writes (beside: without)", "1000/s", goal{}, rates[1]/1e3, plain/1e3)
		b.table.add("a version a minute: of the speed without", "×", goal{least: 0.9}, rates[1]/plain)
	}
	return nil
}

// takeDay takes a day's versions without waiting between them, and reports the space of each.
func (b *versionsBench) takeDay(ctx context.Context, c *cluster, vol disk, e extent, count int64) error {
	const writes = 16
	scheduled := map[string]string{"schedule": "every-1m"} // The schedule takes them for its own.
	b.tell("make %d versions", count)
	for range count {
		err := randomWrites(ctx, vol, e, writes, 4)
		if err == nil {
			_, err = c.client.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"scheduled"}, Properties: scheduled})
		}
		if err != nil {
			return err
		}
	}
	v, err := c.client.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "scheduled", Open: true})
	if err != nil {
		return err
	}
	each := float64(v.GetLiveBytes()-v.GetMappedBytes()) / float64(count)
	b.table.add("a version a minute: space of each (beside: its writes)", "KiB", goal{}, each/1024, writes*page/1024)
	return nil
}
