package main

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// minutes measures a volume that has a day's versions of one a minute, while its schedule takes and locks more.
func (b *versionsBench) minutes(ctx context.Context) error {
	c, err := b.cluster(ctx, "minutes")
	if err != nil {
		return err
	}
	return errors.Join(b.minutesIn(ctx, c), c.remove())
}

func (b *versionsBench) minutesIn(ctx context.Context, c *cluster) error {
	e := spread(gib/b.scale, gib/b.scale)
	var volumes []disk
	for _, name := range []string{"plain", "scheduled"} {
		vol, err := c.create(ctx, name, gib/b.scale, "")
		if err != nil {
			return err
		}
		defer vol.Close()
		if err := fill(ctx, vol, e, 8); err != nil {
			return err
		}
		volumes = append(volumes, vol)
	}
	if err := b.takeDay(ctx, c, volumes[1], e); err != nil {
		return err
	}
	if err := c.run(ctx, "schedule", "scheduled", "every=1m:1440", "--lock", "1d", "--skip-unchanged"); err != nil {
		return err
	}
	var rates [2]float64
	for _, i := range []int{0, 1, 1, 0} { // Each turn has one run of the schedule. A slow drift cancels out.
		rate, _, err := speed(ctx, volumes[i], e, 32, time.Minute)
		if err != nil {
			return err
		}
		rates[i] += rate / 2
	}
	b.table.add("a version a minute: 4K random writes (beside: without)", "1000/s", goal{}, rates[1]/1e3, rates[0]/1e3)
	b.table.add("a version a minute: of the speed without", "×", goal{least: 0.9}, rates[1]/rates[0])
	return nil
}

// takeDay takes a day's versions without waiting between them, and reports the space of each.
func (b *versionsBench) takeDay(ctx context.Context, c *cluster, vol disk, e extent) error {
	const writes = 16
	count := 24 * 60 / b.scale
	b.tell("make %d versions", count)
	for range count {
		err := randomWrites(ctx, vol, e, writes, 4)
		if err == nil {
			_, err = c.client.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"scheduled"}})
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
