package health

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// A probe makes probeWrites durable writes, or as many as fit in probeTime. Doctor waits
	// probeWait for all.
	probeWrites = 20
	probeTime   = time.Second
	probeWait   = 4 * time.Second
	// slowFlush is the mean time of a durable write from which doctor warns.
	slowFlush = 10 * time.Millisecond
)

// probeDisks measures durable writes on this server's disks and in its data directory. A
// directory whose probe hangs is not probed again until that has ended.
func (s *Monitor) probeDisks(ctx context.Context) []*atollv1.Finding {
	type target struct{ name, path string }
	targets := []target{{"data directory " + s.opts.Data, s.opts.Data}}
	for _, k := range s.disks.List() {
		if s.cat.State().Nodes[k.Record.ID].Report.PoolFull { // A small write may succeed, and the free space is not real.
			continue
		}
		targets = append(targets, target{fmt.Sprintf("node %d in %s", k.Record.ID, k.Path), k.Path})
	}
	results := make([]chan *atollv1.Finding, len(targets))
	for i, t := range targets {
		results[i] = make(chan *atollv1.Finding, 1)
		lock, _ := s.probes.LoadOrStore(t.path, make(chan struct{}, 1))
		s.wg.Go(func() {
			select {
			case lock.(chan struct{}) <- struct{}{}:
				results[i] <- probeDisk(t.name, t.path)
				<-lock.(chan struct{})
			case <-ctx.Done():
			}
		})
	}
	late := time.NewTimer(probeWait)
	defer late.Stop()
	var out []*atollv1.Finding
	for i, t := range targets {
		select {
		case f := <-results[i]:
			out = append(out, f)
		case <-late.C:
			late.Reset(time.Millisecond)
			out = append(out, &atollv1.Finding{Level: "warn", What: fmt.Sprintf("%s: a durable write takes more than %v", t.name, probeWait-probeTime), Fix: "check the disk and the kernel's log"})
		}
	}
	return out
}

func probeDisk(name, path string) *atollv1.Finding {
	mean, err := timeFlushes(path)
	var fs unix.Statfs_t
	if err == nil {
		err = unix.Statfs(path, &fs)
	}
	if err != nil {
		return &atollv1.Finding{Level: "fail", What: fmt.Sprintf("%s: %v", name, err), Fix: "check that its disk is mounted, writable and not full, and the kernel's log"}
	}
	free := int64(fs.Bavail) * fs.Bsize
	f := &atollv1.Finding{Level: "ok", What: fmt.Sprintf("%s: durable write %v, %.1f GiB free", name, mean.Round(10*time.Microsecond), float64(free)/(1<<30))}
	switch {
	case free < 1<<30:
		f.Level, f.Fix = "warn", "free at least 1 GiB"
	case mean > slowFlush:
		f.Level, f.Fix = "warn", "this disk is slow to flush; an SSD with power-loss protection makes durable writes fast"
	}
	return f
}

// timeFlushes returns the mean time of a durable 4 KiB write to a file in dir.
func timeFlushes(dir string) (mean time.Duration, err error) {
	f, err := os.CreateTemp(dir, ".probe-*")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := os.Remove(f.Name()); err != nil {
		return 0, err
	}
	block, begun, n := make([]byte, atoll.BlockSize), time.Now(), 0
	for ; n < probeWrites && (n == 0 || time.Since(begun) < probeTime); n++ {
		if _, err := f.WriteAt(block, 0); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
	}
	return time.Since(begun) / time.Duration(n), nil
}
