package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

const (
	// sampleTime is the time over which the idle share is measured. A job that has started cannot be taken back,
	// so one idle moment must not be enough.
	sampleTime = 3 * time.Second
	// minIdle is the share of all processor time that must be idle for one more job to start.
	minIdle = 0.1
	// heavySeconds is the processor time from which a job is heavy. Such a job may be idle at first, and then
	// need most of a core for minutes.
	heavySeconds = 120
)

// scheduler keeps the processors busy without overloading them. Tests of servers often wait, for leases and
// restarts, so it starts more jobs than there are processors as long as some processor time is idle.
type scheduler struct {
	minJobs, maxJobs int
	// maxHeavy is how many heavy jobs run at a time. It is at least 1.
	maxHeavy int
	// idle returns the share of processor time that was idle since its last call.
	idle func() float64
}

// run calls work for each job, and returns when all calls have ended. The longest jobs come first, so that none
// is left to run by itself, but light ones pass a heavy one that waits. Jobs that need the whole machine come
// last, one by one. A done ctx starts no more.
func (s scheduler) run(ctx context.Context, jobs []testplan.Job, work func(testplan.Job)) {
	jobs = slices.SortedStableFunc(slices.Values(jobs), func(a, b testplan.Job) int { return cmp.Compare(b.Wall, a.Wall) })
	shared := slices.DeleteFunc(slices.Clone(jobs), testplan.Job.Alone)
	s.runShared(ctx, shared, work)
	for _, j := range jobs {
		if j.Alone() && ctx.Err() == nil {
			work(j)
		}
	}
}

func (s scheduler) runShared(ctx context.Context, jobs []testplan.Job, work func(testplan.Job)) {
	ended, running, heavy := make(chan testplan.Job), 0, 0
	fits := func(j testplan.Job) bool { return j.CPU < heavySeconds || heavy < s.maxHeavy }
	count := func(j testplan.Job, n int) {
		running += n
		if j.CPU >= heavySeconds {
			heavy += n
		}
	}
	sample := time.NewTicker(sampleTime)
	defer sample.Stop()
	for len(jobs) > 0 {
		for start := running < s.minJobs; !start || !slices.ContainsFunc(jobs, fits); {
			select {
			case j := <-ended:
				count(j, -1)
				start = running < s.minJobs
			case <-sample.C:
				start = s.idle() >= minIdle && running < s.maxJobs
			}
		}
		if ctx.Err() != nil {
			break
		}
		next := slices.IndexFunc(jobs, fits)
		j := jobs[next]
		jobs = slices.Delete(jobs, next, next+1)
		count(j, 1)
		go func() {
			work(j)
			ended <- j
		}()
	}
	for range running {
		<-ended
	}
}

// idleMeter returns a scheduler's idle function for this machine. Without /proc/stat, nothing is idle.
// A wait for the disk is not idle time, because a further job would make it longer.
func idleMeter() func() float64 {
	var lastIdle, lastTotal float64
	measure := func() float64 {
		var user, nice, system, idle, iowait, irq, softirq float64
		text, _ := os.ReadFile("/proc/stat")
		_, err := fmt.Sscanf(string(text), "cpu %f %f %f %f %f %f %f", &user, &nice, &system, &idle, &iowait, &irq, &softirq)
		total := user + nice + system + idle + iowait + irq + softirq
		if err != nil || total == lastTotal {
			return 0
		}
		share := (idle - lastIdle) / (total - lastTotal)
		lastIdle, lastTotal = idle, total
		return share
	}
	measure() // The first share would otherwise be the mean since the boot.
	return measure
}
