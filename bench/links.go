package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// rigS3 is where each of Atoll's servers in the rig offers S3 to its own host.
const rigS3 = "127.0.0.1:9000"

// linked is a cluster on modelled disks and shaped links.
type linked struct {
	rig.Cluster
	size   int64  // A link carries so many bytes during one measurement.
	source string // This file has size bytes.
	bucket rigBucket
	calls  int // calls counts the calls of everywhere.
}

// startLinked starts servers with default settings, and makes a bucket. The world's end stops them.
func (b *versionsBench) startLinked(ctx context.Context, w *rig.World, servers, mbits int) (*linked, error) {
	return b.startLinkedOn(ctx, w, servers, mbits, rig.SSD())
}

// startLinkedOn is startLinked with any model of disk.
func (b *versionsBench) startLinkedOn(ctx context.Context, w *rig.World, servers, mbits int, model rig.Model) (*linked, error) {
	if err := installed("fio", "curl", "dd"); err != nil {
		return nil, err
	}
	l := &linked{Cluster: rig.Cluster{World: w, Mbits: mbits, Model: model, Args: []string{"--s3", rigS3}}, source: w.Path("source")}
	l.size = max(int64(l.bytesPerSecond()*b.second.Seconds())/piece, 1) * piece
	roles := []string{rig.Full, rig.Full, rig.Full, rig.Storage, rig.Storage, rig.Storage}
	// The modelled disks keep uniform blocks in little memory, and no store compresses by default.
	err := errors.Join(os.WriteFile(l.source, bytes.Repeat([]byte{1}, int(l.size)), 0o600), l.Add(ctx, roles[:servers]...))
	if err != nil {
		return nil, err
	}
	return l, l.Servers[0].Call(ctx, func(ctx context.Context, c *api.Client) error {
		made, err := c.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{})
		if err != nil {
			return err
		}
		l.bucket = rigBucket{rigS3, made.Key.Id, made.Secret}
		return l.bucket.curl(l.Servers[0], "", "-X", "PUT")
	})
}

func (l *linked) bytesPerSecond() float64 { return float64(l.Mbits) * 1e6 / 8 }

// links runs work that delivers so many bytes, and returns its speed in units of one link's.
func (l *linked) links(delivered int64, work func() error) (float64, error) {
	begun := time.Now()
	err := work()
	return float64(delivered) / time.Since(begun).Seconds() / l.bytesPerSecond(), err
}

// writeFile copies the source into a directory, and flushes it.
func (l *linked) writeFile(at *rig.Server, dir string) error {
	return at.Run("", "dd", "if="+l.source, "of="+filepath.Join(dir, "file"), "bs=1M", "conv=fsync")
}

// stream writes uniform blocks in order, up to the disk's end or for a time.
func (d fioDisk) stream(ctx context.Context, limit time.Duration) (sample, error) {
	return d.run(ctx, limit, "--rw=write", "--bs=1m", "--iodepth=16", "--buffer_pattern=0x01", fmt.Sprintf("--runtime=%dms", limit.Milliseconds()))
}

// mountOn mounts a file system on a server's new directory.
func mountOn(ctx context.Context, s *rig.Server, medium string) (dir string, err error) {
	dir = filepath.Join(s.Dir, medium)
	if err = os.Mkdir(dir, 0o700); err == nil {
		_, err = s.Atoll(ctx, "mount", medium, dir)
	}
	return dir, err
}

// rigBucket is the bucket s3Bucket of a store in the rig.
type rigBucket struct{ addr, key, secret string }

// curl makes a request for an object from a host.
func (b rigBucket) curl(at *rig.Server, object string, args ...string) error {
	common := []string{"-q", "-fsS", "--noproxy", "*", "--speed-time", "120", "-o", os.DevNull,
		"--aws-sigv4", "aws:amz:" + s3Region + ":s3", "-u", b.key + ":" + b.secret, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
		"http://" + b.addr + "/" + s3Bucket + "/" + object}
	return at.Run("", "curl", append(common, args...)...)
}

// trial measures one figure in each round.
type trial struct {
	what, unit string
	goal       goal
	measure    func() (float64, error)
}

// interleave runs all trials in each round, each on an idle cluster. It prints how busy the cores were, since a figure
// says nothing about the links if they were the limit.
func (b *versionsBench) interleave(ctx context.Context, c *rig.Cluster, trials []trial) error {
	for round := range b.rounds {
		for _, t := range trials {
			if !b.trialNames.MatchString(t.what) {
				continue
			}
			if err := c.Idle(ctx); err != nil {
				return err
			}
			idleBefore, allBefore := machineTicks()
			var value float64
			counts, err := c.Count(func() (err error) {
				value, err = t.measure()
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", t.what, err)
			}
			idle, all := machineTicks()
			b.tell("round %d  %-28s %6s %s", round+1, t.what, number(value), t.unit)
			b.tell("  cores %.0f %% idle; MB sent %d, written %d, read %d; %d flushes", 100*(idle-idleBefore)/(all-allBefore),
				counts.Network/1e6, counts.DiskWritten/1e6, counts.DiskRead/1e6, counts.Flushes)
			b.table.add(t.what, t.unit, t.goal, value)
		}
	}
	return nil
}

// machineTicks returns the idle and the total time of all cores.
func machineTicks() (idle, all float64) {
	text, _ := os.ReadFile("/proc/stat") // Without it, the share shows as NaN.
	var user, nice, system, waiting, hard, soft, stolen float64
	_, _ = fmt.Sscan(strings.TrimPrefix(string(text), "cpu"), &user, &nice, &system, &idle, &waiting, &hard, &soft, &stolen)
	return idle + waiting, user + nice + system + idle + waiting + hard + soft + stolen
}
