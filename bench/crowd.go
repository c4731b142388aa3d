package main

import (
	"context"
	"fmt"
	"time"
)

const (
	crowdVolumes    = 40
	crowdVolumeSize = 64 << 20
	neighbourRate   = 200 // The unit is writes per second.
)

var neighbourGoals = []rowGoal{
	{"p99, of alone", "-alone", goal{}, func(s, alone summary) float64 { return s.p99 / alone.p99 }},
	{"p99, ms", "-alone", goal{most: 15}, func(s, _ summary) float64 { return s.p99 / 1e3 }},
	rateGoal("-alone", 0.98),
	{"busy clients' writes a second", "-alone", goal{}, func(s, _ summary) float64 { return s.busyRate }},
}

// crowdRows describe each busy client. The first row measures all of them, and the others
// one more client, which is nearly idle.
var crowdRows = []workload{
	{name: "total of 40 clients", pattern: "randwrite", blockSize: page, depth: 8, clients: crowdVolumes, goals: []rowGoal{rateGoal("-tenth", 0.9)}},
	{name: "neighbour of 4K QD128", pattern: "randwrite", blockSize: page, depth: 128, clients: 1, neighbour: true, goals: neighbourGoals},
	{name: "neighbour of 1M QD8", pattern: "write", blockSize: piece, depth: 8, clients: 1, neighbour: true, goals: neighbourGoals},
	{name: "neighbour of 40 clients", pattern: "randwrite", blockSize: page, depth: 8, clients: crowdVolumes, neighbour: true, goals: neighbourGoals},
}

// crowd measures durable writes of many clients, each with a volume of its own at one primary.
func (b *versionsBench) crowd(ctx context.Context) error {
	if err := installed("fio"); err != nil {
		return err
	}
	r := b.newComparison("crowd", crowdRows)
	var targets []target
	for _, v := range r.binaries() {
		c := &crowdSetup{run: r, layout: v.layout(3), size: max(crowdVolumeSize/r.scale/piece, 8) * piece}
		all := c.target("three"+v.suffix, func(clients int) int { return clients })
		tenth := c.target(all.name+"-tenth", func(clients int) int { return clients / 10 })
		alone := c.target(all.name+"-alone", func(int) int { return 0 })
		all.space = clusterSpace(crowdVolumes * 2 * c.size)
		tenth.takes = func(row workload) bool { return !row.neighbour }
		alone.takes = func(row workload) bool { return row.neighbour }
		targets = append(targets, all, tenth, alone)
	}
	return r.measureAll(ctx, targets)
}

// crowdSetup is a deployment with a volume for each busy client and one for their neighbour.
type crowdSetup struct {
	run     *comparison
	layout  layout
	size    int64
	servers *deployment
}

func crowdVolume(i int) string { return fmt.Sprint("volume", i) }

// target returns the target that runs some of a row's busy clients.
func (c *crowdSetup) target(name string, some func(clients int) int) target {
	measure := func(ctx context.Context, row workload, during time.Duration) (sample, error) {
		busy := some(row.clients)
		for i := range busy {
			if err := c.servers.pin(ctx, crowdVolume(i+1)); err != nil {
				return sample{}, err
			}
		}
		return c.run.onMedium(ctx, c.servers, crowdVolume(0), name, row, during, func(ctx context.Context, row workload, during time.Duration) (sample, error) {
			s, err := c.jobs(row, busy).measure(ctx, row, during)
			if row.neighbour && busy > 0 {
				s.cpu = 0 // The busy clients used most of the CPU time.
			}
			return s, err
		})
	}
	return target{name: name, atoll: true, start: func(ctx context.Context) (measureFunc, error) { return measure, c.start(ctx) }}
}

func (c *crowdSetup) start(ctx context.Context) (err error) {
	if c.servers != nil {
		return nil
	}
	c.servers, err = c.run.keep(ctx, c.layout)
	for i := 0; i <= crowdVolumes && err == nil; i++ {
		err = c.servers.fillVolume(ctx, crowdVolume(i), c.size, "writethrough")
	}
	return err
}

// jobs returns fio's jobs for a row: the neighbour, if it has one, and then the busy clients.
func (c *crowdSetup) jobs(row workload, busy int) fioDisk {
	d := fioDisk{size: c.size, pids: c.servers.pids()}
	add := func(volume int, args ...string) {
		if d.args != nil {
			d.args = append(d.args, "--name="+crowdVolume(volume))
		}
		d.args = append(append(d.args, nbdDisk(c.servers.primary().uri(crowdVolume(volume)), c.size).args...), args...)
	}
	if row.neighbour {
		add(0, "--rw=randwrite", "--bs=4k", "--iodepth=1", fmt.Sprint("--rate_iops=", neighbourRate))
	}
	for i := range busy {
		if i == 0 && row.neighbour {
			add(i+1, "--new_group")
		} else {
			add(i + 1)
		}
	}
	return d
}
