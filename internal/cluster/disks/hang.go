package disks

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Nothing interrupts a system call on a hung disk. So the calls that look after a disk run on goroutines of
// their own, and a server that stops leaves behind whatever waits for such a disk.

const (
	// probeEvery is the time between probes of a disk on which the node is at work.
	probeEvery = 5 * time.Second
	// busyFor is the time between the two checks that must find the node at work.
	busyFor = 100 * time.Millisecond
	// hangAfter is how long a probe may take before its disk counts as hung.
	hangAfter = atoll.RequestTimeout
	probeFile = ".probe"
)

// watchdog finds out whether one disk hangs. It has at most one question and one probe under way.
type watchdog struct {
	asking, probing chan struct{}             // Each holds a token while its call runs.
	began           atomic.Pointer[time.Time] // began is nil while no probe runs.
}

func newWatchdog() *watchdog {
	return &watchdog{asking: make(chan struct{}, 1), probing: make(chan struct{}, 1)}
}

// ask returns fn's error, or errNoAnswer after ReportTimeout or when ctx ends. In that case fn may still run.
func (w *watchdog) ask(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, ReportTimeout)
	defer cancel()
	select {
	case w.asking <- struct{}{}:
	case <-ctx.Done():
		return errNoAnswer
	}
	answer := make(chan error, 1)
	go func() {
		answer <- fn(ctx)
		<-w.asking
	}()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return errNoAnswer
	}
}

// probe begins a durable write, unless the last has not ended. The kernel answers other calls from its caches.
// Errors show that the disk answers, and the node meets them itself.
func (w *watchdog) probe(fs host.FS) {
	w.probeWith(func() {
		_, _, _ = fs.Space()
		if f, err := fs.Create(probeFile); err == nil {
			b := host.Alloc(atoll.BlockSize)
			clear(b.Bytes())
			_ = f.WriteVec([][]byte{b.Bytes()}, 0, true)
			_ = f.Close()
			b.Release()
		}
		_ = fs.Remove(probeFile)
	})
}

// probeWith is probe with the caller's write.
func (w *watchdog) probeWith(write func()) {
	select {
	case w.probing <- struct{}{}:
	default:
		return
	}
	now := time.Now()
	w.began.Store(&now)
	go func() {
		write()
		w.began.Store(nil)
		<-w.probing
	}()
}

func (w *watchdog) hangs() bool { return w.probeAge() >= hangAfter }

// probeAge returns how long the current probe has taken so far, or 0 if none runs.
func (w *watchdog) probeAge() time.Duration {
	if began := w.began.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

// close waits for the probe that is under way, and prevents others.
func (w *watchdog) close() { w.probing <- struct{}{} }

// closeWith is close, followed by the caller's last write, which counts as a probe.
func (w *watchdog) closeWith(write func()) {
	w.close()
	now := time.Now()
	w.began.Store(&now)
	write()
	w.began.Store(nil)
}

// probeBusy probes the disks whose nodes stay at work, as those on hung disks do. A call that the node answers from
// memory, such as the one for its report, must not wake a resting disk.
func (d *Set) probeBusy(ctx context.Context) {
	idle := func(k *Disk) bool { return k.Node == nil || !k.Node.Busy() }
	busy := slices.DeleteFunc(d.List(), idle)
	if len(busy) == 0 || retry.Sleep(ctx, busyFor) != nil {
		return
	}
	for _, k := range slices.DeleteFunc(busy, idle) {
		k.watchdog.probe(k.fs)
	}
}

// hung probes all disks, and returns those on which an earlier call still hangs.
func (d *Set) hung() (paths []string) {
	for _, k := range d.List() {
		k.watchdog.probe(k.fs)
		if k.watchdog.hangs() {
			paths = append(paths, k.Path)
		}
	}
	for path, m := range d.Missing() {
		if m.probe != nil && !ended(m.probe) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// UnlessHung runs a step of the server's stop. If the step has not ended by the deadline, it waits on only
// while no disk hangs; otherwise it logs that, leaves the step running and returns nil.
func (d *Set) UnlessHung(deadline time.Time, step func() error) error {
	result := make(chan error, 1)
	go func() { result <- step() }()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case err := <-result:
			return err
		case <-tick.C:
		}
		if hung := d.hung(); len(hung) > 0 && !time.Now().Before(deadline) {
			d.log.Error("a disk hangs, so the stop goes on without waiting for it; replace the disk", "paths", hung)
			return nil
		}
	}
}
