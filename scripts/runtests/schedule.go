package main

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

// schedule calls work for each job, at most limit at a time, and returns when all calls have ended. The longest jobs
// come first, so that none is left to run by itself. Jobs that need the whole machine come last, one by one.
// A done ctx starts no more.
func schedule(ctx context.Context, jobs []testplan.Job, limit int, work func(testplan.Job)) {
	shared, alone := make(chan testplan.Job, len(jobs)), make(chan testplan.Job, len(jobs))
	for _, j := range slices.SortedStableFunc(slices.Values(jobs), func(a, b testplan.Job) int { return cmp.Compare(b.Wall, a.Wall) }) {
		if j.Alone() {
			alone <- j
		} else {
			shared <- j
		}
	}
	close(shared)
	close(alone)
	drain := func(queue <-chan testplan.Job) {
		for j := range queue {
			if ctx.Err() == nil {
				work(j)
			}
		}
	}
	var workers sync.WaitGroup
	for range limit {
		workers.Go(func() { drain(shared) })
	}
	workers.Wait()
	drain(alone)
}
