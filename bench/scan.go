package main

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

var scanRows = []workload{
	{name: "1M read after overwrites", pattern: "read", blockSize: piece, depth: 8, goals: []rowGoal{rateGoal("-fresh", 0.7)}},
}

// scanQuiet is the time between the first scan and the measurements.
const scanQuiet = time.Minute

// scan measures sequential reads of a volume with versions after random overwrites, one scan and a quiet minute.
// The baseline is a volume on the same servers that was only filled.
func (b *versionsBench) scan(ctx context.Context) error {
	if err := installed("fio"); err != nil {
		return err
	}
	r := b.newComparison("scan", scanRows)
	var targets []target
	for _, v := range r.binaries() {
		s := &scanSetup{run: r, layout: v.layout(3, "--memory", r.serverMemory)}
		targets = append(targets, s.target("three"+v.suffix+"-fresh", false), s.target("three"+v.suffix, true))
	}
	return r.measureAll(ctx, targets)
}

// scanSetup is a deployment with a volume for each of its targets.
type scanSetup struct {
	run     *comparison
	layout  layout
	servers *deployment
}

func (s *scanSetup) target(name string, overwritten bool) target {
	r := s.run
	return target{name: name, atoll: true, space: clusterSpace(5 * r.size / 2), start: func(ctx context.Context) (_ measureFunc, err error) {
		if s.servers == nil {
			if s.servers, err = r.keep(ctx, s.layout); err != nil {
				return nil, err
			}
		}
		volume := nbdDisk(s.servers.primary().uri(name), r.size, s.servers.pids()...)
		if err = s.servers.fillVolume(ctx, name, r.size, "writethrough"); err == nil && overwritten {
			err = s.fragment(ctx, name, volume)
		}
		return func(ctx context.Context, row workload, during time.Duration) (sample, error) {
			return r.onMedium(ctx, s.servers, name, name, row, during, volume.measure)
		}, err
	}}
}

// fragment makes a version and overwrites a quarter of the volume's size, twice. Then it scans the volume and waits.
func (s *scanSetup) fragment(ctx context.Context, name string, volume fioDisk) error {
	for range 2 {
		if err := backup(ctx, s.servers.primary(), name); err != nil {
			return err
		}
		_, err := volume.run(ctx, volume.fillTime(), "--rw=randwrite", "--bs=4k", "--iodepth=32",
			"--randrepeat=0", "--norandommap", fmt.Sprint("--io_size=", volume.size/4))
		if err != nil {
			return err
		}
	}
	first, err := volume.run(ctx, volume.fillTime(), "--rw=read", "--bs=1m", "--iodepth=8")
	if err != nil {
		return err
	}
	s.run.tell("the first scan read %s MiB/s; wait for %v", number(first.rate()), scanQuiet)
	return retry.Sleep(ctx, scanQuiet)
}
