package main

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

// Three jobs run at a time, the longest first. The chaos waits until all others have ended.
func TestScheduleKeepsItsLimit(t *testing.T) {
	chaos := job("e2e/chaos", "TestChaos", "TestChaos")
	chaos.Wall, chaos.Tests[0].Extended = 100, true
	jobs := []testplan.Job{chaos}
	for _, seconds := range []float64{10, 20, 30, 40, 50} {
		j := job("p", fmt.Sprint("Test", seconds), fmt.Sprint("Test", seconds))
		j.Wall = seconds
		jobs = append(jobs, j)
	}
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		begun, starts := time.Now(), map[string]float64{}
		schedule(t.Context(), jobs, 3, func(j testplan.Job) {
			mu.Lock()
			starts[j.Name] = time.Since(begun).Seconds()
			mu.Unlock()
			time.Sleep(time.Duration(j.Wall) * time.Second)
		})
		want := map[string]float64{"Test50": 0, "Test40": 0, "Test30": 0, "Test20": 30, "Test10": 40, "TestChaos": 50}
		if took := time.Since(begun); !maps.Equal(starts, want) || took != 150*time.Second {
			t.Errorf("the jobs started after %v seconds, want %v; they took %v", starts, want, took)
		}
	})
}

func TestScheduleStops(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	ran := 0
	schedule(ctx, []testplan.Job{batch, batch}, 1, func(testplan.Job) {
		ran++
		cancel()
	})
	if ran != 1 {
		t.Errorf("%d jobs ran, want 1", ran)
	}
}
