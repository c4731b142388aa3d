package volume

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func (s *memStore) setLazy(lazy bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lazy = lazy
}

// abandon runs a change whose entries reach the log, though not in time for its caller.
func (d *doubtTest) abandon(how string, change func(context.Context) error) {
	d.t.Helper()
	ctx, cancel := context.WithCancel(d.t.Context())
	defer cancel()
	d.s.setLazy(true)
	done := make(chan error)
	go func() { done <- change(ctx) }()
	synctest.Wait()
	d.s.setLazy(false)
	switch how {
	case "cancelled briefly":
		cancel()
		time.Sleep(outcomeGrace / 2)
		d.s.ack(maxParallel)
		<-done
		return
	case "cancelled":
		cancel()
	case "expired":
		for d.s.waiting() > 0 {
			d.s.refuse(fmt.Errorf("%w: %w", atoll.ErrUnavailable, stream.ErrOutcomeUnknown))
		}
	}
	if err := <-done; err == nil {
		d.t.Fatal("an unanswered change succeeded")
	}
	d.s.ack(maxParallel)
	d.s.mu.Lock()
	d.s.acked = len(d.s.log)
	d.s.mu.Unlock()
}

// Whatever is acknowledged or read after an abandoned change is what a crash leaves.
func TestAbandonedChanges(t *testing.T) {
	tiertest.Standard(t)
	const size = atoll.BlockSize
	changes := map[string]func(context.Context, *doubtTest) error{
		"write": func(ctx context.Context, d *doubtTest) error { return d.write(ctx, 1, 7) },
		"long write": func(ctx context.Context, d *doubtTest) error {
			p := make([]byte, (atoll.MaxBatchBlocks+1)*size)
			stamp(p[size:2*size], 7)
			return d.v.Write(ctx, nil, p, 0, false)
		},
		"runs": func(ctx context.Context, d *doubtTest) error {
			b := page(7)
			defer b.Release()
			return d.v.WriteRuns(ctx, []Run{{b, b.Bytes(), size}, {b, b.Bytes(), 3 * size}})
		},
		"discard": func(ctx context.Context, d *doubtTest) error { return d.v.Discard(ctx, 0, size, false) },
	}
	// Each sequel returns what the volume must have after a crash.
	sequels := map[string]func(*doubtTest) fourPages{
		"zero": func(d *doubtTest) fourPages {
			no(d.t, d.v.Zero(d.t.Context(), size, 3*size, false, true))
			no(d.t, d.write(d.t.Context(), 0, 5))
			return fourPages{5}
		},
		"zero parts": func(d *doubtTest) fourPages {
			no(d.t, d.v.Zero(d.t.Context(), size, 512, false, true))
			no(d.t, d.v.Discard(d.t.Context(), 3*size, 512, true))
			no(d.t, d.write(d.t.Context(), 0, 5))
			return fourPages{5}
		},
		"read": func(d *doubtTest) fourPages {
			d.s.setFail(nil)
			return d.read()
		},
		"backup": func(d *doubtTest) fourPages {
			d.s.setFail(func(op string) error { // The version stays in the log only.
				if op == "checkpoint" && !d.v.hist.quiet() {
					return atoll.ErrUnavailable
				}
				return nil
			})
			_, err := d.v.Backup(d.t.Context(), BackupOptions{})
			no(d.t, err)
			var p fourPages
			buf := make([]byte, size)
			for i := range p { // This reads through the map that the version has.
				no(d.t, d.v.readPages(d.t.Context(), pageNo(i), buf))
				p[i] = le.Uint64(buf)
			}
			return p
		},
	}
	for _, how := range []string{"cancelled briefly", "cancelled", "expired"} {
		for name, change := range changes {
			for then, sequel := range sequels {
				t.Run(how+"/"+name+"/"+then, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						d := &doubtTest{t: t, s: newMemStore(histSize, 1)}
						d.v = mustOpen(t, d.s, d.o)
						defer func() { d.v.Abort() }()
						no(t, d.write(t.Context(), 0, 1))
						d.s.setFail(failures{"checkpoint": 1e9}.next)
						d.abandon(how, func(ctx context.Context) error { return change(ctx, d) })
						synctest.Wait()
						d.check(sequel(d))
					})
				})
			}
		}
	}
}

// While no checkpoint succeeds, only the uncertain pages cannot be read.
func TestUncertainPagesWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &doubtTest{t: t, s: newMemStore(histSize, 1)}
		d.v = mustOpen(t, d.s, d.o)
		defer d.v.Abort()
		d.s.setFail(failures{"checkpoint": 1e9}.next)
		d.abandon("expired", func(ctx context.Context) error { return d.write(ctx, 1, 7) })
		time.Sleep(time.Minute)
		buf := make([]byte, atoll.BlockSize)
		no(t, d.v.Read(t.Context(), buf, 0))
		if err := d.v.Read(t.Context(), buf, atoll.BlockSize); !errors.Is(err, atoll.ErrUnavailable) {
			t.Fatalf("read of an uncertain page: %v, want ErrUnavailable", err)
		}
		d.s.setFail(nil)
		no(t, d.v.Read(t.Context(), buf, atoll.BlockSize))
	})
}

// A writeback volume keeps its pages through an outage, and writes them afterwards.
func TestWritebackSurvivesOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &doubtTest{t: t, s: newMemStore(histSize, 1), o: Options{Mode: Writeback}}
		d.v = mustOpen(t, d.s, d.o)
		defer func() { d.v.Abort() }()
		ctx := t.Context()
		d.s.setFail(failures{"submit": 1e9}.next)
		no(t, d.write(ctx, 0, 1))
		if err := d.v.Flush(ctx); !errors.Is(err, atoll.ErrUnavailable) {
			t.Fatalf("flush during the outage: %v, want ErrUnavailable", err)
		}
		time.Sleep(time.Minute)
		d.s.setFail(nil)
		no(t, d.write(ctx, 1, 2))
		no(t, d.v.Flush(ctx))
		d.check(fourPages{1, 2})
	})
}

// A flush must not count a later entry, or a newer write of the same page that is still
// in memory, in the place of an entry that failed.
func TestFlushCountsOnlyItsOwnPages(t *testing.T) {
	for _, later := range []pageNo{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			d := &doubtTest{t: t, s: newMemStore(histSize, 1), o: Options{Mode: Writeback, FlushDelay: time.Hour}}
			d.s.lazy = true
			d.v = mustOpen(t, d.s, d.o)
			defer d.v.Abort()
			ctx := t.Context()
			no(t, d.write(ctx, 0, 1))
			flushed := make(chan error)
			go func() { flushed <- d.v.Flush(ctx) }()
			synctest.Wait()
			no(t, d.write(ctx, later, 2))
			d.s.refuse(atoll.ErrBusy)
			if err := <-flushed; !errors.Is(err, atoll.ErrBusy) {
				t.Fatalf("flush of a page that was refused: %v, want ErrBusy", err)
			}
		})
	}
}
