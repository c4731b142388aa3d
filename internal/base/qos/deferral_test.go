package qos

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// modelDisk is a server's disk, which serves one request at a time in the order of arrival.
type modelDisk struct {
	Background
	access, perMiB time.Duration

	queue sync.Mutex
	free  time.Time
}

func (d *modelDisk) use(bytes int) {
	d.queue.Lock()
	wait := max(time.Until(d.free), 0) + d.access + d.perMiB*time.Duration(bytes)>>20
	d.free = time.Now().Add(wait)
	d.queue.Unlock()
	time.Sleep(wait)
}

// diskLoad is clients whose requests each need three disks.
type diskLoad struct {
	access, perMiB time.Duration
	clients, bytes int
	pause          time.Duration
}

// run returns the clients' requests and the pieces of each disk's repairs, per second.
func (l diskLoad) run(ctx context.Context, repairs int) (requestRate, pieceRate float64) {
	const seconds = 10
	ctx, cancel := context.WithTimeout(WithDeferral(ctx), seconds*time.Second)
	defer cancel()
	var all sync.WaitGroup
	repeat := func(workers int, count *atomic.Int64, fn func() error) {
		for range workers {
			all.Go(func() {
				for RetryDeferred(ctx, fn) == nil && ctx.Err() == nil {
					count.Add(1)
				}
			})
		}
	}
	var requests, pieces atomic.Int64
	var disks []*modelDisk
	for range 3 {
		d := &modelDisk{access: l.access, perMiB: l.perMiB}
		disks = append(disks, d)
		repeat(repairs, &pieces, func() error {
			if !d.Admit(ctx) {
				return atoll.ErrBusy
			}
			d.use(1 << 20)
			return nil
		})
	}
	repeat(l.clients, &requests, func() error {
		begun := time.Now()
		var replicas sync.WaitGroup
		for _, d := range disks {
			replicas.Go(func() {
				d.use(l.bytes)
				d.Note(OfNodeAppend, l.bytes, time.Since(begun))
			})
		}
		replicas.Wait()
		time.Sleep(l.pause)
		return nil
	})
	all.Wait()
	return float64(requests.Load()) / seconds, float64(pieces.Load()) / seconds / 3
}

func TestDeferralSharesDisks(t *testing.T) {
	const seek, perMiB = 7 * time.Millisecond, 7 * time.Millisecond
	for _, c := range []struct {
		name                  string
		load                  diskLoad
		repairs               int
		minClients, minRepair float64 // These are shares of the rate that each has alone.
	}{
		{"small requests beside repair", diskLoad{seek, perMiB, 1, 4096, 0}, 4, 0.7, 0.15},
		{"small requests beside scrub", diskLoad{seek, perMiB, 1, 4096, 0}, 1, 0.7, 0.15},
		{"saturating copy", diskLoad{seek, perMiB, 16, 1 << 20, 0}, 4, 0.7, 0.05},
		{"occasional requests", diskLoad{seek, perMiB, 1, 4096, time.Second}, 4, 0.7, 0.95},
		{"fast disks", diskLoad{100 * time.Microsecond, time.Millisecond, 1, 4096, 20 * time.Millisecond}, 4, 0.7, 0.95},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clientsAlone, _ := c.load.run(t.Context(), 0)
				clients, repair := c.load.run(t.Context(), c.repairs)
				clients /= clientsAlone
				repair *= (c.load.access + c.load.perMiB).Seconds()
				t.Logf("clients keep %.2f, repair gets %.2f", clients, repair)
				if clients < c.minClients || repair < c.minRepair {
					t.Errorf("want at least %.2f and %.2f", c.minClients, c.minRepair)
				}
			})
		})
	}
}
