package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
)

// smallVolume is the part of a volume that takes 4 KiB writes.
const smallVolume = 64 * piece

// peersOnLinks has Atoll, Ceph and MinIO on the same three hosts, links and disks. All clients are on the first host.
type peersOnLinks struct {
	*versionsBench
	*linked
	cleanups
	trials []trial
}

// linkPeers compares one stream of large writes, and small durable writes.
func (b *versionsBench) linkPeers(ctx context.Context, w *rig.World) error {
	l, err := b.startLinked(ctx, w, 3, cmp.Or(b.mbits, 1000))
	if err != nil {
		return err
	}
	p := &peersOnLinks{versionsBench: b, linked: l}
	return l.Servers[0].Within(func() (err error) {
		defer p.cleanups.run(&err)
		l.SetFast(true)
		for name, start := range map[string]func(context.Context) error{"atoll": p.addAtoll, "ceph": p.addCeph, "minio": p.addMinIO} {
			if !b.targets.MatchString(name) {
				continue
			}
			b.tell("prepare %s", name)
			if err := start(ctx); errors.Is(err, errSkipped) {
				fmt.Printf("%s is %v\n", name, err)
			} else if err != nil {
				return fmt.Errorf("prepare %s: %w", name, err)
			}
		}
		bare := bareFile(l.Servers[0].OnDisk("bare"), smallVolume, "--sync=dsync")
		p.addSmallWrites(ctx, "one bare disk", bare, 1)
		if err := bare.fill(ctx); err != nil {
			return err
		}
		l.SetFast(false)
		slices.SortFunc(p.trials, func(a, b trial) int { return cmp.Compare(a.what, b.what) })
		return b.interleave(ctx, &l.Cluster, p.trials)
	})
}

func streamGoal(store string) goal {
	if store == ownStore {
		return goal{least: 0.8}
	}
	return goal{}
}

func (p *peersOnLinks) addStream(way, store string, write func() error) {
	p.trials = append(p.trials, trial{"stream, " + way + ", " + store, "links", streamGoal(store), func() (float64, error) {
		return p.links(p.linked.size, write)
	}})
}

func (p *peersOnLinks) addSmallWrites(ctx context.Context, store string, d fioDisk, depth int) {
	p.trials = append(p.trials, trial{fmt.Sprintf("4 KiB, depth %d, %s", depth, store), "/s", goal{}, func() (float64, error) {
		s, err := d.measure(ctx, workload{pattern: "randwrite", blockSize: page, depth: depth}, p.second/2)
		return s.rate(), err
	}})
}

// addVolumes takes fio's own time for the stream, which leaves out its start.
func (p *peersOnLinks) addVolumes(ctx context.Context, store string, large, small fioDisk) error {
	p.trials = append(p.trials, trial{"stream, volume, " + store, "links", streamGoal(store), func() (float64, error) {
		s, err := large.stream(ctx, 10*p.second)
		return s.rate() * piece / p.bytesPerSecond(), err
	}})
	p.addSmallWrites(ctx, store, small, 1)
	p.addSmallWrites(ctx, store, small, 32)
	return small.fill(ctx)
}

func (p *peersOnLinks) addAtoll(ctx context.Context) error {
	s := p.Servers[0]
	for _, args := range [][]string{
		{"volume", "create", "large", "100G", "--cache", "writethrough"},
		{"volume", "create", "small", "100G", "--cache", "writethrough"},
		{"fs", "create", "files"},
	} {
		if _, err := s.Atoll(ctx, args...); err != nil {
			return err
		}
	}
	dir, err := mountOn(ctx, s, "files")
	if err != nil {
		return err
	}
	p.addStream("mount", ownStore, func() error { return p.writeFile(s, dir) })
	p.addStream("S3", ownStore, func() error { return p.bucket.curl(s, "object", "-T", p.source) })
	return p.addVolumes(ctx, ownStore, nbdDisk(s.VolumeURI("large"), p.linked.size), nbdDisk(s.VolumeURI("small"), smallVolume))
}

func (p *peersOnLinks) addCeph(ctx context.Context) error {
	if err := installed("ceph", "ceph-mon", "ceph-osd", "ceph-mds", "ceph-fuse", "monmaptool", "rbd"); err != nil {
		return err
	}
	c, dir := &cephCluster{dir: p.World.Path("ceph"), hosts: p.Servers}, p.World.Path("cephfs")
	defer func() { p.cleanups = append(p.cleanups, c.cleanups...) }()
	if err := c.start(ctx, cephDiskSize(2*p.linked.size+smallVolume)); err != nil {
		return err
	}
	err := errors.Join(
		c.run(ctx, "rbd", "create", "large", "--size", "100G"),
		c.run(ctx, "rbd", "create", "small", "--size", "100G"),
		c.createFS(ctx),
		c.mount(ctx, dir),
	)
	if err != nil {
		return err
	}
	p.addStream("mount", "CephFS", func() error { return p.writeFile(p.Servers[0], dir) })
	return p.addVolumes(ctx, "Ceph", c.image("large", p.linked.size), c.image("small", smallVolume))
}

func (p *peersOnLinks) addMinIO(ctx context.Context) error {
	bucket, err := p.linked.startMinIO(ctx, &p.cleanups, 2, 3)
	if err == nil {
		p.addStream("S3", "MinIO", func() error { return bucket.curl(p.Servers[0], "object", "-T", p.source) })
	}
	return err
}

// startMinIO starts a server on each host, with so many drives each, and so many parity shards. It leaves MinIO's renames
// unsynced, as by default, since sync(2) would flush the disks of all hosts.
func (l *linked) startMinIO(ctx context.Context, undo *cleanups, perHost, parity int) (rigBucket, error) {
	const port = ":9100"
	if err := installed(peerCommand(ctx, "", "minio").Path); err != nil {
		return rigBucket{}, err
	}
	var dirs, drives []string
	for _, s := range l.Servers {
		for i := range perHost {
			dir := s.OnDisk(fmt.Sprint("minio", i+1))
			dirs, drives = append(dirs, dir), append(drives, "http://"+s.Addr+port+dir)
		}
	}
	for _, s := range l.Servers {
		err := s.Within(func() error {
			cmd := minioServer(ctx, s.Dir, s.Addr+port, drives, "off")
			cmd.Env = append(cmd.Env, fmt.Sprint("MINIO_STORAGE_CLASS_STANDARD=EC:", parity))
			_, err := undo.daemon(cmd)
			return err
		})
		if err != nil {
			return rigBucket{}, err
		}
	}
	s := l.Servers[0]
	bucket := rigBucket{s.Addr + port, peerKey, peerSecret}
	if err := untilOK(ctx, time.Minute, func(context.Context) error { return bucket.curl(s, "", "-X", "PUT") }); err != nil {
		return bucket, err
	}
	// A server also takes writes while it has reached only four drives.
	return bucket, untilOK(ctx, time.Minute, func(context.Context) error {
		key := rand.Text()
		err := bucket.curl(s, key, "-X", "PUT", "-d", "x")
		for i := 0; i < len(dirs) && err == nil; i++ {
			_, err = os.Stat(dirs[i] + "/" + s3Bucket + "/" + key)
		}
		return err
	})
}
