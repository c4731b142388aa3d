package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"
)

// fioGrace is how much longer than planned a run of fio may take.
const fioGrace = 2 * time.Minute

// fioDisk is a file, volume or image as fio reaches it.
type fioDisk struct {
	args []string // args starts with the first job's options; --name starts another job.
	env  []string
	size int64
	pids []int // pids lists the processes that serve the disk.
}

func bareFile(path string, size int64, args ...string) fioDisk {
	return fioDisk{args: append([]string{"--ioengine=libaio", "--direct=1", "--filename=" + path}, args...), size: size}
}

func nbdDisk(uri string, size int64, pids ...int) fioDisk {
	return fioDisk{args: []string{"--ioengine=nbd", "--uri=" + uri}, size: size, pids: pids}
}

// fillTime allows a second for each 10 MiB.
func (d fioDisk) fillTime() time.Duration { return time.Duration(d.size/(10*piece)) * time.Second }

// fill writes the whole disk in order.
func (d fioDisk) fill(ctx context.Context) error {
	if _, err := d.run(ctx, d.fillTime(), "--rw=write", "--bs=1m", "--iodepth=8"); err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	return nil
}

// measure runs a row's job.
func (d fioDisk) measure(ctx context.Context, row workload, during time.Duration) (sample, error) {
	args := []string{"--rw=" + row.pattern, fmt.Sprint("--bs=", row.blockSize), fmt.Sprint("--iodepth=", row.depth),
		fmt.Sprintf("--runtime=%dms", during.Milliseconds()), "--randrepeat=0", "--norandommap"}
	if !row.newSpace { // A run on new space stops at the end, so that it overwrites nothing.
		args = append(args, "--time_based")
	}
	return d.run(ctx, during, args...)
}

func (d fioDisk) run(ctx context.Context, planned time.Duration, job ...string) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, planned+fioGrace)
	defer cancel()
	// With --thread, fio has no child process that would outlive it.
	common := []string{"--output-format=json+", "--thread", "--group_reporting", "--lat_percentiles=1", "--clat_percentiles=0",
		"--disk_util=0", "--clocksource=clock_gettime", fmt.Sprint("--size=", d.size)}
	cmd := exec.CommandContext(ctx, "fio", slices.Concat(common, job, []string{"--name=job"}, d.args)...)
	cmd.Env = append(os.Environ(), d.env...)
	before := cpu(d.pids...)
	out, err := capture(cmd)
	used := cpu(d.pids...) - before
	if err != nil {
		return sample{}, errors.Join(err, ctx.Err())
	}
	s, err := parseFio(out)
	s.cpu = used
	return s, err
}

// parseFio reads the report of the first group of jobs, which only read or only write.
func parseFio(out []byte) (sample, error) {
	var report struct {
		Jobs []struct {
			Error       int
			Read, Write struct {
				Operations   int64                    `json:"total_ios"`
				Milliseconds int64                    `json:"runtime"`
				Latency      struct{ Bins histogram } `json:"lat_ns"`
			}
		}
	}
	out = out[max(bytes.IndexByte(out, '{'), 0):] // fio's engines print messages before the JSON.
	if err := json.NewDecoder(bytes.NewReader(out)).Decode(&report); err != nil {
		return sample{}, fmt.Errorf("fio's report: %w", err)
	}
	if len(report.Jobs) == 0 || report.Jobs[0].Error != 0 {
		return sample{}, errors.New("fio's report has no successful job")
	}
	job := report.Jobs[0].Read
	if job.Operations == 0 {
		job = report.Jobs[0].Write
	}
	if job.Operations == 0 || len(job.Latency.Bins) == 0 {
		return sample{}, errors.New("fio's report has no operations")
	}
	s := sample{operations: job.Operations, took: time.Duration(max(job.Milliseconds, 1)) * time.Millisecond, latencies: job.Latency.Bins}
	for _, busy := range report.Jobs[1:] {
		s.busyRate += 1e3 * float64(busy.Write.Operations) / float64(max(busy.Write.Milliseconds, 1))
	}
	return s, nil
}
