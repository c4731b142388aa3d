package main

import (
	"context"
	"crypto/rand"
	"time"
)

var costRows = []workload{
	{name: "volume write", pattern: "write", blockSize: piece, depth: 8},
	{name: "volume read", pattern: "read", blockSize: piece, depth: 8},
	{name: "S3 PUT", pattern: "put", blockSize: piece},
	{name: "S3 GET", pattern: "get", blockSize: piece},
}

// cost measures one client's large transfers on three servers. Its processor time is only the primary's, for each MiB.
func (b *versionsBench) cost(ctx context.Context) error {
	if err := installed("fio"); err != nil {
		return err
	}
	r := b.newComparison("cost", costRows)
	var targets []target
	for _, v := range r.binaries() {
		targets = append(targets, target{name: "three" + v.suffix, atoll: true, space: clusterSpace(4 * r.size),
			start: func(ctx context.Context) (measureFunc, error) { return r.startCost(ctx, v) }})
	}
	return r.measureAll(ctx, targets)
}

func (r *comparison) startCost(ctx context.Context, v binary) (measureFunc, error) {
	own := &versionsBench{options: r.options}
	own.bin = v.bin
	store, d, err := own.startAtollS3(ctx, &r.cleanups, "--memory", r.serverMemory)
	if err != nil {
		return nil, err
	}
	r.pids = append(r.pids, d.pids()...)
	primary, object := d.primary().process.Pid(), make([]byte, r.size)
	_, _ = rand.Read(object) // It never fails.
	transfer := func(ctx context.Context, row workload, _ time.Duration) (sample, error) {
		var err error
		begun, before := time.Now(), cpu(primary)
		if row.pattern == "put" {
			err = store.put(ctx, 0, "object", object)
		} else {
			err = store.get(ctx, 0, "object", len(object))
		}
		return sample{operations: r.size / piece, took: time.Since(begun), cpu: cpu(primary) - before}, err
	}
	if err := d.fillVolume(ctx, "volume", r.size, "writethrough"); err != nil {
		return nil, err
	}
	return func(ctx context.Context, row workload, during time.Duration) (sample, error) {
		if row.depth == 0 {
			return r.onMedium(ctx, d, s3Bucket, "three"+v.suffix, row, during, transfer)
		}
		return r.onMedium(ctx, d, "volume", "three"+v.suffix, row, during, nbdDisk(d.primary().uri("volume"), r.size, primary).measure)
	}, store.put(ctx, 0, "object", object)
}
