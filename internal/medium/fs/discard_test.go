package fs

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// rig is a file system on a cluster in virtual time.
type rig struct {
	t *testing.T
	c *mediumtest.Cluster
	v *fstest.Volume
	o Options
	f *FS
	u *Client
}

// withRig runs a test with a file system on disks of limit bytes, 0 for no limit.
func withRig(t *testing.T, limit int64, test func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, c: mediumtest.NewCluster(t, 3)}
		defer r.c.Close()
		if limit > 0 {
			r.c.Limit(limit)
			time.Sleep(time.Second) // This lets the nodes report.
		}
		r.v = fstest.New(t, r.c)
		r.open()
		defer func() {
			r.f.Abort()
			r.v.Abort()
		}()
		test(t, r)
	})
}

func (r *rig) open() {
	r.t.Helper()
	f, err := Open(context.Background(), r.v.Volume, r.o)
	no(r.t, err)
	r.f, r.u = f, f.Attach(ClientOptions{})
}

func (r *rig) close() {
	r.t.Helper()
	no(r.t, r.f.Close(context.Background()))
}

// dataPages returns how many pages of files the volume holds.
func (r *rig) dataPages() int64 {
	r.t.Helper()
	n, err := r.f.mapped(context.Background(), run{dataStart, r.v.Size()/pageSize - dataStart})
	no(r.t, err)
	return n
}

// Pages are discarded however long their batch takes from freeing them to its commit.
func TestSlowBatchIsDiscarded(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		ino := made(t, r.u, Root, "a", modeReg, 1<<20)
		no(t, r.f.Sync(t.Context()))
		time.Sleep(3 * time.Second)
		in, err := r.f.get(ino)
		no(t, err)
		in.mu.Lock()
		b := r.f.index.batch()
		no(t, r.f.cut(in, 0, 256, b))
		time.Sleep(3 * time.Second)
		in.put(b)
		no(t, b.commit())
		r.f.release(in)
		time.Sleep(3 * time.Second)
		if n := r.dataPages(); n != 0 {
			t.Errorf("%d pages stay mapped", n)
		}
	})
}

// What is deleted just before the end, or before a crash, leaves the volume too.
func TestDiscardAtCloseAndAfterCrash(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		for _, name := range []string{"a", "b"} {
			made(t, r.u, Root, name, modeReg, 1<<20)
		}
		no(t, r.f.Sync(t.Context()))
		no(t, r.u.Unlink(Root, "a"))
		r.close()
		if n := r.dataPages(); n != 256 {
			t.Errorf("%d pages are mapped after the close, want 256", n)
		}
		r.open()
		no(t, r.u.Unlink(Root, "b"))
		no(t, r.f.Sync(t.Context()))
		r.v.Crash(r.f.Abort)
		r.open()
		time.Sleep(3 * time.Second)
		if n := r.dataPages(); n != 0 {
			t.Errorf("%d pages stay mapped after the crash", n)
		}
	})
}

// Data that were written when the index was not synced yet take no space after a crash.
func TestCrashLeaksNothing(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		no(t, r.u.Barrier(t.Context(), made(t, r.u, Root, "a", modeReg, 1<<20)))
		r.v.Crash(r.f.Abort)
		r.open()
		if _, err := r.u.Lookup(Root, "a"); err == nil {
			no(t, r.u.Unlink(Root, "a"))
		}
		time.Sleep(3 * time.Second)
		if n := r.dataPages(); n != 0 {
			t.Errorf("%d pages are mapped in an empty file system", n)
		}
	})
}

// Check finds pages that belong to no file, and frees them.
func TestCheckFreesLeaks(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		made(t, r.u, Root, "a", modeReg, 1<<20)
		no(t, r.f.Sync(t.Context()))
		no(t, r.v.Write(t.Context(), nil, make([]byte, 3*pageSize), dataStart*pageSize+1<<30, false))
		no(t, r.f.Check(t.Context()))
		if r.f.Leaked() != 3*pageSize || r.dataPages() != 256 {
			t.Errorf("%d bytes had leaked, %d pages are mapped; want %d and 256", r.f.Leaked(), r.dataPages(), 3*pageSize)
		}
	})
}

// A file system whose index is lost is not formatted over.
func TestLostIndexIsNotFormatted(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		made(t, r.u, Root, "a", modeReg, 1<<20)
		r.close()
		no(t, r.v.Discard(t.Context(), 0, dataStart*pageSize, false))
		if f, err := Open(t.Context(), r.v.Volume, Options{}); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("open: %v, want corrupt data", err)
			r.f = f
		}
	})
}

// Opening a file system and reading it commit nothing to its index.
func TestReadingCommitsNothing(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		ino := made(t, r.u, Root, "a", modeReg, 1<<20)
		r.close()
		r.open()
		_, err := r.u.Peek(t.Context(), ino, make([]byte, 1<<20), 0)
		no(t, err)
		time.Sleep(3 * time.Second)
		r.close()
		if n := r.f.index.done.Load(); n != 0 {
			t.Errorf("%d commits", n)
		}
	})
}

// Under a quota of the medium, a file's space can be used again as soon as it is removed.
func TestQuotaAfterRemoval(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		r.close()
		r.o.Space = func() (total, free int64) { return 4 << 20, 4<<20 - r.dataPages()*pageSize }
		r.open()
		for range 5 {
			no(t, r.u.Fsync(t.Context(), made(t, r.u, Root, "a", modeReg, 3<<20)))
			no(t, r.u.Unlink(Root, "a"))
		}
	})
}

// A wait that was cancelled does not let the next one overlook an operation.
func TestEpochsAfterCancelledWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e epochs
		wait := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return e.wait(ctx)
		}
		read := e.enter()
		for i := range 3 {
			if wait() == nil {
				t.Fatalf("wait %d returned during a read", i+1)
			}
		}
		e.exit(read)
		no(t, wait())
	})
}
