package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/e2e/rig"
)

// sixServers measures what three more servers add to writing a volume at each, and to reading one bucket at all.
func (b *versionsBench) sixServers(ctx context.Context, w *rig.World) error {
	three, err := b.startLinked(ctx, w, 3, cmp.Or(b.mbits, 100))
	if err != nil {
		return err
	}
	six, err := b.startLinked(ctx, w, 6, three.Mbits)
	if err != nil {
		return err
	}
	for _, s := range slices.Concat(three.Servers, six.Servers) {
		if _, err := s.Atoll(ctx, "volume", "create", s.Name, "100G", "--cache", "writethrough"); err != nil {
			return err
		}
	}
	if err := six.fillBucket(ctx); err != nil {
		return err
	}
	var ofThree float64
	both := &rig.Cluster{Servers: slices.Concat(three.Servers, six.Servers), Disks: slices.Concat(three.Disks, six.Disks)}
	return b.interleave(ctx, both, []trial{
		{"three servers write", "links", goal{}, func() (_ float64, err error) {
			ofThree, err = three.writeVolumes(ctx, 2*b.second)
			return ofThree, err
		}},
		{"six servers write", "of three", goal{least: 1.9}, func() (float64, error) {
			if ofThree == 0 {
				return 0, errors.New("-figures must also choose the writes of three servers")
			}
			ofSix, err := six.writeVolumes(ctx, 2*b.second)
			return ofSix / ofThree, err
		}},
		{"six servers read by S3", "links", goal{least: 4}, func() (float64, error) {
			return six.everywhere(six.size, func(s *rig.Server, object string) error { return six.bucket.curl(s, object) })
		}},
		{"six servers read on mounts", "links", goal{least: 4}, func() (float64, error) {
			return six.everywhere(six.size, func(s *rig.Server, object string) error {
				return s.Run("", "dd", "if="+filepath.Join(s.Dir, s3Bucket, object), "of="+os.DevNull, "bs=1M", "iflag=nocache")
			})
		}},
	})
}

// writeVolumes has each server write its own volume for a time, and returns the sum of their speeds in links.
func (l *linked) writeVolumes(ctx context.Context, during time.Duration) (links float64, _ error) {
	var g errgroup.Group
	samples := make([]sample, len(l.Servers))
	for i, s := range l.Servers {
		g.Go(func() (err error) {
			samples[i], err = nbdDisk(s.VolumeURI(s.Name), 100*gib).stream(ctx, during)
			return err
		})
	}
	err := g.Wait()
	for _, s := range samples {
		links += s.rate() * piece / l.bytesPerSecond()
	}
	return links, err
}

// fillBucket stores an object for each server through the first, and mounts the bucket at all.
func (l *linked) fillBucket(ctx context.Context) error {
	mbits := l.Mbits
	err := l.Shape(1000)
	for i := 0; i < len(l.Servers) && err == nil; i++ {
		if err = l.bucket.curl(l.Servers[0], fmt.Sprint(i), "-T", l.source); err == nil {
			_, err = mountOn(ctx, l.Servers[i], s3Bucket)
		}
	}
	return errors.Join(err, l.Shape(mbits))
}

// everywhere runs work of so many bytes at all servers concurrently, and returns the total speed in links until the
// last has finished. Each server gets another object in each call; the disks' bytes show whether a cache served it.
func (l *linked) everywhere(each int64, work func(s *rig.Server, object string) error) (float64, error) {
	l.calls++
	return l.links(each*int64(len(l.Servers)), func() error {
		var g errgroup.Group
		for i, s := range l.Servers {
			g.Go(func() error { return work(s, fmt.Sprint((i+l.calls+l.calls/6)%len(l.Servers))) })
		}
		return g.Wait()
	})
}

// throughGateway counts the network's bytes for a byte that is written at the second server to media that the first
// has open: at the start, and once the primaries have had time to follow.
func (b *versionsBench) throughGateway(ctx context.Context, w *rig.World) error {
	const followTime = 15 * time.Second
	l, err := b.startLinked(ctx, w, 3, cmp.Or(b.mbits, 100))
	if err != nil {
		return err
	}
	first, second := l.Servers[0], l.Servers[1]
	volumes, err := first.CreateVolumes(ctx, "volume", 1, l.size)
	if err != nil {
		return err
	}
	idle, err := first.Open(ctx, volumes[0])
	if err != nil {
		return err
	}
	defer idle.Close()
	_, err = first.Atoll(ctx, "fs", "create", "files")
	var dir string
	for i := 0; i < 2 && err == nil; i++ {
		dir, err = mountOn(ctx, l.Servers[i], "files")
	}
	if err := errors.Join(err, l.bucket.curl(first, "object", "-T", l.source)); err != nil {
		return err
	}
	measure := func(way string, write func() error) error {
		var ratios []float64
		for begun, late := time.Now(), 0; late < 3; {
			if time.Since(begun) > followTime {
				late++
			}
			counts, err := l.Count(write)
			if err != nil {
				return fmt.Errorf("%s: %w", way, err)
			}
			ratios = append(ratios, float64(counts.Network)/float64(l.size))
		}
		b.table.add(way+", at first", "bytes per byte", goal{most: 2.2}, ratios[0])
		b.table.add(fmt.Sprint(way, ", after ", followTime), "bytes per byte", goal{most: 2.2}, middle(ratios[len(ratios)-3:]))
		return nil
	}
	return errors.Join(
		measure("S3", func() error { return l.bucket.curl(second, "object", "-T", l.source) }),
		measure("volume", func() error { return second.Copy(ctx, volumes...) }),
		measure("mount", func() error { return l.writeFile(second, dir) }),
	)
}
