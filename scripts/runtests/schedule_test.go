package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

func TestSchedulerUsesOnlyIdleTime(t *testing.T) {
	chaos := job("e2e/chaos", "TestChaos", "TestChaos")
	chaos.Wall, chaos.Tests[0].Extended = 100, true
	jobs := []testplan.Job{chaos}
	for i := range 10 {
		j := job("p", fmt.Sprint("Test", i), fmt.Sprint("Test", i))
		j.Wall = float64(10 + i)
		jobs = append(jobs, j)
	}
	for idle, want := range map[float64]int{0: 2, 0.5: 4} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			running, peak, begun := 0, 0, time.Now()
			starts := map[string]time.Duration{}
			s := scheduler{minJobs: 2, maxJobs: 4, maxHeavy: 1, idle: func() float64 { return idle }}
			s.run(t.Context(), jobs, func(j testplan.Job) {
				mu.Lock()
				running++
				peak, starts[j.Name] = max(peak, running), time.Since(begun)
				if j.Alone() && (running > 1 || len(starts) < len(jobs)) {
					t.Errorf("the chaos runs as one of %d jobs, and as number %d", running, len(starts))
				}
				mu.Unlock()
				time.Sleep(time.Duration(j.Wall) * time.Second)
				mu.Lock()
				running--
				mu.Unlock()
			})
			if peak != want || len(starts) != len(jobs) || running != 0 || starts["Test9"] != 0 {
				t.Errorf("idle %v: %d jobs at a time, want %d; %d still run; they started at %v", idle, peak, want, running, starts)
			}
		})
	}
}

// Busy processors that are idle for a moment now and then get no further job.
func TestSchedulerIgnoresShortGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const period, gap = 5 * time.Second, 250 * time.Millisecond
		begun := time.Now()
		var last, lastIdle time.Duration
		idle := func() float64 {
			now := time.Since(begun)
			sum := now/period*gap + min(now%period, gap)
			share := float64(sum-lastIdle) / float64(now-last)
			last, lastIdle = now, sum
			return share
		}
		scheduler{minJobs: 2, maxJobs: 8, maxHeavy: 2, idle: idle}.run(t.Context(), slices.Repeat([]testplan.Job{batch}, 4), func(testplan.Job) {
			time.Sleep(time.Minute)
		})
		if took := time.Since(begun); took != 2*time.Minute {
			t.Errorf("four jobs of a minute took %v, so they did not run in pairs", took)
		}
	})
}

// Heavy jobs wait for one another even on idle processors, and light ones pass them.
func TestSchedulerLimitsHeavyJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var jobs []testplan.Job
		for i, cpu := range []float64{150, 150, 150, 150, 1} {
			j := job("p", fmt.Sprint("Test", i), fmt.Sprint("Test", i))
			j.CPU, j.Wall = cpu, float64(300-i)
			jobs = append(jobs, j)
		}
		var mu sync.Mutex
		begun, starts := time.Now(), map[string]int{}
		s := scheduler{minJobs: 3, maxJobs: 8, maxHeavy: 2, idle: func() float64 { return 1 }}
		s.run(t.Context(), jobs, func(j testplan.Job) {
			mu.Lock()
			starts[j.Name] = int(time.Since(begun).Seconds())
			mu.Unlock()
			time.Sleep(time.Duration(j.Wall) * time.Second)
		})
		if want := map[string]int{"Test0": 0, "Test1": 0, "Test2": 299, "Test3": 300, "Test4": 0}; !maps.Equal(starts, want) {
			t.Errorf("the jobs started after %v seconds, want %v", starts, want)
		}
	})
}

func TestSchedulerStops(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	ran := 0
	scheduler{minJobs: 1, maxJobs: 1, maxHeavy: 1, idle: idleMeter()}.run(ctx, []testplan.Job{batch, batch}, func(testplan.Job) {
		ran++
		cancel()
	})
	if ran != 1 {
		t.Errorf("%d jobs ran, want 1", ran)
	}
}
