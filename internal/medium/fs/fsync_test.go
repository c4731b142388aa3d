package fs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// editedFile is a file that has changed since its last fsync.
type editedFile struct {
	ino      uint64
	old, now []byte
}

// edited returns a file of eight durable pages. Two of those are overwritten in memory, and two and a half are appended.
func (r *rig) edited() *editedFile {
	e := &editedFile{ino: made(r.t, r.u, Root, "edited", modeReg, 0)}
	r.edit(e, 'o', 0, 8*pageSize)
	no(r.t, r.f.Sync(r.t.Context()))
	time.Sleep(3300 * time.Millisecond) // The background work ends, and its next round is far.
	e.old = slices.Clone(e.now)
	r.edit(e, 'w', 2*pageSize, 2*pageSize)
	r.edit(e, 'a', 8*pageSize, 5*pageSize/2)
	return e
}

// edit writes n bytes that differ from page to page.
func (r *rig) edit(e *editedFile, seed byte, off, n int) {
	e.now = append(e.now, make([]byte, max(off+n-len(e.now), 0))...)
	for i := off; i < off+n; i++ {
		e.now[i] = seed + byte(i/1000)
	}
	no(r.t, r.u.Write(r.t.Context(), e.ino, e.now[off:off+n], int64(off), false))
}

func (r *rig) contents(ino uint64) []byte {
	r.t.Helper()
	p := make([]byte, 16*pageSize)
	n, err := r.u.Peek(r.t.Context(), ino, p, 0)
	no(r.t, err)
	return p[:n]
}

// powerCut cuts the power of all machines, and opens and checks the file system. stopped runs when nothing can be written.
func (r *rig) powerCut(stopped func()) {
	r.v.Intercept(nil)
	r.v.PowerCut(func() {
		stopped()
		r.f.Abort()
	}, rand.New(rand.NewPCG(1, 1)))
	r.open()
	no(r.t, r.f.Check(r.t.Context()))
}

// heldFsync starts an fsync whose first write waits for release, and returns when it does.
func (r *rig) heldFsync(ino uint64) (release func(), result <-chan error) {
	released, done := make(chan struct{}), make(chan error, 1)
	r.v.Intercept(func(write func() error) error {
		<-released
		return write()
	})
	go func() { done <- r.u.Fsync(r.t.Context(), ino) }()
	synctest.Wait()
	return sync.OnceFunc(func() { close(released) }), done
}

// The count includes the work that the file system does in the background.
func TestFsyncTakesOneBatch(t *testing.T) {
	const syncs, size = 200, 8 << 10
	for _, work := range []string{"append", "unaligned append", "overwrite", "new file"} {
		withRig(t, 0, func(t *testing.T, r *rig) {
			ino := made(t, r.u, Root, "a", modeReg, 1<<20)
			no(t, r.f.Sync(t.Context()))
			before := r.v.Entries.Load()
			for i := range int64(syncs) {
				switch work {
				case "append":
					no(t, r.u.Write(t.Context(), ino, make([]byte, size), Append, false))
				case "unaligned append":
					no(t, r.u.Write(t.Context(), ino, make([]byte, size+24), Append, false))
				case "overwrite":
					no(t, r.u.Write(t.Context(), ino, make([]byte, size), i*37%128*size, false))
				case "new file":
					ino = made(t, r.u, Root, fmt.Sprint(i), modeReg, size)
				}
				no(t, r.u.Fsync(t.Context(), ino))
				time.Sleep(10 * time.Millisecond)
			}
			each := float64(r.v.Entries.Load()-before) / syncs
			if t.Logf("%s: %.2f batches for each fsync", work, each); each > 1.25 {
				t.Fail()
			}
		})
	}
}

// Concurrent calls share batches, and the pages beyond the limit are written on their own.
func TestConcurrentFsyncs(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		const size = 8 * pageSize
		first := r.edited()
		release, result := r.heldFsync(first.ino)
		defer release()
		files, before := []*editedFile{first}, r.v.Entries.Load()
		var wg sync.WaitGroup
		for i := range pebblefs.MaxPiggyback/size + 1 { // The last two do not fit beside the first file's pages.
			e := &editedFile{ino: made(t, r.u, Root, fmt.Sprint(i), modeReg, 0)}
			r.edit(e, byte(i), 0, size)
			files = append(files, e)
			wg.Go(func() { no(t, r.u.Fsync(t.Context(), e.ino)) })
			synctest.Wait()
		}
		if n := r.v.Entries.Load() - before; n != 2 {
			t.Errorf("%d files are written on their own, want 2", n)
		}
		release()
		wg.Wait()
		if no(t, <-result); r.v.Entries.Load()-before > 5 {
			t.Errorf("%d files take %d batches", len(files)-1, r.v.Entries.Load()-before)
		}
		r.powerCut(func() {})
		for i, e := range files {
			if !bytes.Equal(r.contents(e.ino), e.now) {
				t.Errorf("file %d has lost what was synced", i)
			}
		}
	})
}

// Pages that the index has and the volume lacks are read from memory, and count against its budget (F18).
func TestReadsDuringFsync(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		e := r.edited()
		dirty := r.f.dirty.bytes.Used()
		release, result := r.heldFsync(e.ino)
		defer release()
		if got := r.f.dirty.bytes.Used(); got != dirty {
			t.Errorf("%d bytes count as dirty, want %d", got, dirty)
		}
		in, err := r.f.get(e.ino)
		no(t, err)
		defer r.f.put(in)
		anywhere := func(_ atoll.Ordinal, _, n atoll.BlockNo) (medium.Extent, bool) { return medium.Extent{Blocks: n}, true }
		for _, pages := range []struct{ from, n, stored int64 }{{0, 2, 2}, {0, 8, 2}, {3, 1, 0}, {4, 4, 4}, {8, 2, 0}} {
			found := r.u.Locate(t.Context(), e.ino, locate.Request{Off: pages.from * pageSize, Size: int(pages.n * pageSize)}, anywhere)
			at, n, err := r.f.placeOf(in, pages.from, pages.n)
			if no(t, err); at == inMemory {
				n = 0
			}
			if located := found.Runs != nil; located != (pages.stored == pages.n) || n != pages.stored {
				t.Errorf("pages %+v: located %t, and %d are compared by place", pages, located, n)
			}
		}
		for _, off := range []int{-1, 3*pageSize + 100, len(e.now)} { // These writes keep the rest of their pages.
			if off >= 0 {
				r.edit(e, 'x', off, 100)
			}
			for from := 0; from < len(e.now); from += 1500 {
				p := make([]byte, 3*pageSize)
				n, err := r.u.Peek(t.Context(), e.ino, p, int64(from))
				if no(t, err); !bytes.Equal(p[:n], e.now[from:min(from+len(p), len(e.now))]) {
					t.Errorf("after a write at %d, a read at %d is wrong", off, from)
				}
			}
		}
		second := make(chan error, 1)
		go func() { second <- r.u.Fsync(t.Context(), e.ino) }()
		synctest.Wait()
		if len(in.flushing) == 0 || len(second)+len(result) > 0 {
			t.Error("the flush lock is free, or an fsync has returned")
		}
		release()
		if no(t, errors.Join(<-result, <-second)); r.f.dirty.bytes.Used() != 0 {
			t.Errorf("%d bytes stay dirty", r.f.dirty.bytes.Used())
		}
		if r.powerCut(func() {}); !bytes.Equal(r.contents(e.ino), e.now) {
			t.Error("the later writes are lost")
		}
	})
}

// The pages of a file that is deleted meanwhile are not discarded before they are written, and do not leak.
func TestDeletionDuringFsync(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		release, result := r.heldFsync(r.edited().ino)
		defer release()
		no(t, r.u.Unlink(Root, "edited"))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if r.f.epochs.wait(ctx) == nil {
			t.Error("a discard would not wait for the pages")
		}
		release()
		no(t, <-result)
		time.Sleep(5 * time.Second)
		if n := r.dataPages(); n != 0 || r.f.dirty.bytes.Used() != 0 {
			t.Errorf("%d pages and %d dirty bytes are left", n, r.f.dirty.bytes.Used())
		}
	})
}

// The power fails before and after each write of an fsync. Those are one, or after its failure the pages and then the index.
func TestPowerCutDuringFsync(t *testing.T) {
	for _, test := range []struct {
		name         string
		split        bool // The first write fails.
		writes       int  // So many writes are made before the power fails, the failed one included.
		unanswered   bool // The last of those gets no answer.
		pages, index bool // These parts are durable.
	}{
		{name: "before the write"},
		{name: "before its answer", writes: 1, unanswered: true, pages: true, index: true},
		{name: "after the call", writes: 1, pages: true, index: true},
		{name: "before the pages", split: true, writes: 1},
		{name: "before their answer", split: true, writes: 2, unanswered: true, pages: true},
		{name: "before the index", split: true, writes: 2, pages: true},
		{name: "before the index's answer", split: true, writes: 3, unanswered: true, pages: true, index: true},
		{name: "after both", split: true, writes: 3, pages: true, index: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			withRig(t, 0, func(t *testing.T, r *rig) {
				e, cut, result := r.edited(), make(chan struct{}), make(chan error, 1)
				var writes atomic.Int32
				r.v.Intercept(func(write func() error) (err error) {
					n := int(writes.Add(1))
					if test.split && n == 1 {
						return atoll.ErrUnavailable
					}
					if n <= test.writes {
						err = write()
					}
					if n > test.writes || n == test.writes && test.unanswered {
						<-cut
						err = atoll.ErrFenced
					}
					return err
				})
				go func() { result <- r.u.Fsync(t.Context(), e.ino) }()
				time.Sleep(100 * time.Millisecond)
				r.powerCut(func() { close(cut) })
				if err := <-result; (err == nil) != (test.index && !test.unanswered) || err != nil && Errno(err) != syscall.EIO {
					t.Errorf("fsync returns %v", err)
				}
				want := e.old
				if test.index {
					want = e.now
				} else if test.pages {
					want = e.now[:len(e.old)]
				}
				if got := r.contents(e.ino); !bytes.Equal(got, want) {
					t.Errorf("the file is wrong, and has %d bytes of %d", len(got), len(want))
				}
			})
		})
	}
}

// The disks fill up after the commit. The fsync makes the file durable from the last reserve, which takes no further
// pages. Without that reserve, it returns ENOSPC and leaves the file as it was stored.
func TestFsyncWithoutSpace(t *testing.T) {
	for _, reserve := range []bool{true, false} {
		withRig(t, 0, func(t *testing.T, r *rig) {
			e := r.edited()
			r.v.Intercept(func(write func() error) error {
				if squeezed := !r.f.index.Piggyback(nil); reserve && squeezed {
					return write()
				}
				return atoll.ErrNoSpace
			})
			want, err := e.now, r.u.Fsync(t.Context(), e.ino)
			if !reserve {
				want = e.old
			}
			if reserve && err != nil || !reserve && Errno(err) != syscall.ENOSPC {
				t.Errorf("reserve %t: fsync returns %v", reserve, err)
			}
			if r.powerCut(func() {}); !bytes.Equal(r.contents(e.ino), want) {
				t.Errorf("reserve %t: the file is wrong", reserve)
			}
		})
	}
}

// While space is known to be short, pages are written on their own, so that their failure does not stop the file system.
func TestFsyncOnFullDisks(t *testing.T) {
	for _, sign := range []string{"no free space", "a refused write"} {
		withRig(t, 64<<20, func(t *testing.T, r *rig) {
			e := r.edited()
			if sign == "no free space" {
				r.v.NewClaim().SetOwed(1 << 30)
			} else {
				r.f.dirty.refused.Store(time.Now().UnixNano())
			}
			r.v.Intercept(func(func() error) error { return atoll.ErrUnavailable })
			err := r.u.Fsync(t.Context(), e.ino)
			if r.v.Intercept(nil); err == nil || r.f.Err() != nil || !bytes.Equal(r.contents(e.ino), e.now) {
				t.Errorf("with %s, fsync returns %v and the file system %v", sign, err, r.f.Err())
			}
		})
	}
}
