package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
)

// uploadStyles are the ways in which clients send a large file by default.
var uploadStyles = []struct {
	name    string
	options minio.PutObjectOptions
}{
	{"one PUT", minio.PutObjectOptions{DisableMultipart: true}},
	{"10 × 8 MiB", minio.PutObjectOptions{PartSize: 8 * piece, NumThreads: 10}}, // The AWS CLI and boto3 do this.
	{"4 × 5 MiB", minio.PutObjectOptions{PartSize: 5 * piece, NumThreads: 4}},   // rclone does this.
}

// codedUploads has Atoll and MinIO, both with 4+2 shards, on the same six hosts. The client is on the first.
type codedUploads struct {
	*versionsBench
	*linked
	data []byte
}

// codedScenario measures large uploads on links and disks of which one is the limit.
func codedScenario(name string, mbits int, model rig.Model) scenario {
	return rigScenario(name, func(b *versionsBench, ctx context.Context, w *rig.World) (err error) {
		l, err := b.startLinkedOn(ctx, w, 6, cmp.Or(b.mbits, mbits), model)
		if err != nil {
			return err
		}
		u := &codedUploads{b, l, bytes.Repeat([]byte{1}, int(max(160/b.scale, 16)*piece))}
		if b.targets.MatchString("atoll") {
			err = u.measureAtoll(ctx)
		}
		if err != nil || !b.targets.MatchString("minio") {
			return err
		}
		l.Kill()
		return u.measureMinIO(ctx)
	})
}

// narrowDisk is to a link of 1 Gbit/s as a hard disk is to one of 10 Gbit/s, which two cores cannot fill.
func narrowDisk() rig.Model {
	model := rig.HardDisk()
	model.BytesPerSecond /= 10
	return model
}

func (u *codedUploads) measureAtoll(ctx context.Context) error {
	s := u.Servers[0]
	if _, err := s.Atoll(ctx, "fs", "set", s3Bucket, "--redundancy", "ec=4+2"); err != nil {
		return err
	}
	return u.measure(ctx, ownStore, u.bucket, func(ctx context.Context, uploaded int64) error {
		return s.Call(ctx, func(ctx context.Context, c *api.Client) error {
			v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: s3Bucket, Open: true})
			if err == nil && v.GetCodedBytes() < uploaded-uploaded/32 { // A small part of a medium stays uncoded.
				err = fmt.Errorf("%d of %d bytes are coded", v.GetCodedBytes(), uploaded)
			}
			return err
		})
	})
}

func (u *codedUploads) measureMinIO(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	u.SetFast(true)
	bucket, err := u.linked.startMinIO(ctx, &undo, 1, 2)
	if err != nil {
		return err
	}
	u.SetFast(false)
	return u.measure(ctx, "MinIO", bucket, func(context.Context, int64) error { return nil })
}

// measure uploads in every style, and then counts on until coded returns nil.
func (u *codedUploads) measure(ctx context.Context, store string, bucket rigBucket, coded func(context.Context, int64) error) error {
	transport := &http.Transport{DialContext: u.Servers[0].Dial, MaxIdleConnsPerHost: s3Clients, WriteBufferSize: 256 << 10}
	defer transport.CloseIdleConnections()
	client, err := minio.New(bucket.addr, &minio.Options{Creds: credentials.NewStaticV4(bucket.key, bucket.secret, ""), Region: s3Region, Transport: transport})
	if err := errors.Join(err, u.Idle(ctx)); err != nil {
		return err
	}
	var busy time.Duration
	uploaded := int64(u.rounds * len(uploadStyles) * len(u.data))
	counts, err := u.Count(func() error {
		for n := range u.rounds * len(uploadStyles) {
			took, err := u.upload(ctx, client, store, n)
			if err != nil {
				return err
			}
			busy += took
		}
		took, err := u.busyUntil(ctx, func(ctx context.Context) error { return coded(ctx, uploaded) })
		busy += took
		return err
	})
	if err != nil {
		return fmt.Errorf("upload to %s: %w", store, err)
	}
	var written goal
	if store == ownStore {
		written.most = 1.7
	}
	u.table.add("until coded, "+store, "MB/s", goal{}, float64(uploaded)/megab/busy.Seconds())
	u.table.add("written, "+store, "bytes per byte", written, float64(counts.DiskWritten)/float64(uploaded))
	u.table.add("read, "+store, "bytes per byte", goal{}, float64(counts.DiskRead)/float64(uploaded))
	u.table.add("network, "+store, "bytes per byte", goal{}, float64(counts.Network)/float64(uploaded))
	return nil
}

// upload sends object number n, and returns how long that took.
func (u *codedUploads) upload(ctx context.Context, client *minio.Client, store string, n int) (time.Duration, error) {
	style := uploadStyles[n%len(uploadStyles)]
	style.options.DisableContentSha256 = true
	idleBefore, allBefore := machineTicks()
	begun := time.Now()
	_, err := client.PutObject(ctx, s3Bucket, fmt.Sprint("object", n), bytes.NewReader(u.data), int64(len(u.data)), style.options)
	if err != nil {
		return 0, err
	}
	took := time.Since(begun)
	idle, all := machineTicks()
	what, rate := style.name+", "+store, float64(len(u.data))/megab/took.Seconds()
	u.tell("%-28s %6s MB/s; cores %.0f %% idle", what, number(rate), 100*(idle-idleBefore)/(all-allBefore))
	u.table.add(what, "MB/s", goal{}, rate)
	return took, nil
}

// busyUntil waits until done returns nil and the disks rest. It returns for how long they or the links worked
// meanwhile, which leaves out the pauses before background work begins.
func (u *codedUploads) busyUntil(ctx context.Context, done func(context.Context) error) (busy time.Duration, _ error) {
	for begun := time.Now(); ; {
		at := time.Now()
		n, err := u.Count(func() error { return retry.Sleep(ctx, 500*time.Millisecond) })
		if err != nil {
			return 0, err
		}
		if n.Network+n.DiskRead+n.DiskWritten > 2*piece {
			busy += time.Since(at)
		} else if err = done(ctx); err == nil || time.Since(begun) > 5*time.Minute {
			return busy, err
		}
	}
}
