package fs

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// smallDisk is the size of the disks of tests that fill them.
const smallDisk = 128 << 20

// fill writes a new file of up to size bytes, and returns it with the error that ended it sooner.
// All that was accepted must be durable then.
func (r *rig) fill(name string, size int64) (ino uint64, n int64, err error) {
	r.t.Helper()
	ctx := context.Background()
	a, err := r.u.Make(Root, name, Make{})
	if err != nil {
		return 0, 0, err
	}
	p := bytes.Repeat([]byte{7}, 1<<20)
	for n < size && err == nil {
		var k int
		k, err = r.u.WriteSome(ctx, a.Ino, p, n, false)
		n += int64(k)
	}
	no(r.t, r.u.Fsync(ctx, a.Ino))
	return a.Ino, n, err
}

// fillAll leaves no space for a write of a page, and returns the file that took most of it.
func (r *rig) fillAll() (ino uint64, n int64) {
	r.t.Helper()
	ino, n, err := r.fill("big", 2*smallDisk)
	if err != ErrNoSpace || n < smallDisk/2 {
		r.t.Fatalf("%d bytes fit, then %v", n, err)
	}
	for range 3 { // Background work may free a little space meanwhile.
		time.Sleep(5 * time.Second)
		for err = nil; err == nil; {
			var k int
			k, err = r.u.WriteSome(context.Background(), ino, bytes.Repeat([]byte{7}, pageSize), n, false)
			n += int64(k)
		}
		if err != ErrNoSpace {
			r.t.Fatal(err)
		}
		no(r.t, r.u.Fsync(context.Background(), ino))
	}
	return ino, n
}

// wantFree waits up to 10 s until df shows most of the disk as free.
func (r *rig) wantFree(when string) {
	r.t.Helper()
	var s Space
	for range 20 {
		var err error
		s, err = r.u.StatFS(Root)
		no(r.t, err)
		if s.Total <= smallDisk && s.Free > s.Total*8/10 {
			return
		}
		time.Sleep(time.Second / 2)
	}
	r.t.Fatalf("%s %d of %d bytes are free", when, s.Free, s.Total)
}

// A file of more than half the disk can be written and removed again and again, without a pause.
func TestWriteRemoveWrite(t *testing.T) {
	tiertest.Standard(t)
	withRig(t, smallDisk, func(t *testing.T, r *rig) {
		for round := range 4 {
			if _, n, err := r.fill("a", smallDisk*55/100); err != nil {
				t.Fatalf("round %d: %v after %d bytes", round, err, n)
			}
			no(t, r.u.Unlink(Root, "a"))
		}
		r.wantFree("in the empty file system")
		time.Sleep(2 * time.Second)
		if n := r.dataPages(); n != 0 {
			t.Errorf("%d pages stay mapped", n)
		}
	})
}

// On a full cluster an operation that adds data is refused and changes nothing, and the file system opens and reads,
// also after a crash.
func TestFullClusterRefusesAndReads(t *testing.T) {
	tiertest.Standard(t)
	withRig(t, smallDisk, func(t *testing.T, r *rig) {
		ino, size := r.fillAll()
		ctx := t.Context()
		r.v.NewClaim().SetOwed(smallDisk / 16) // This claims the last pages, which come and go with reclaim.
		_, grow := r.u.SetAttr(ctx, ino, Set{Fields: SetSize, Size: size + 1})
		_, create := r.u.Make(Root, "new", Make{})
		_, temp := r.u.Temp(Root, Make{})
		_, link := r.u.Link(ino, Root, "link")
		for what, err := range map[string]error{
			"create": create, "tmpfile": temp, "link": link,
			"overwrite": r.u.Write(ctx, ino, make([]byte, 1<<20), 0, false),
			"setxattr":  r.u.SetXattr(ino, "user.a", make([]byte, MaxAttrValue), 0),
			"fallocate": r.u.Allocate(ctx, ino, 0, size, 1<<20),
			"truncate":  grow,
		} {
			if err != ErrNoSpace {
				t.Errorf("%s: %v", what, err)
			}
		}
		blank := fstest.NewNamed(t, r.c, "blank")
		defer blank.Abort()
		blank.NewClaim().SetOwed(smallDisk / 16)
		f, err := Open(ctx, blank.Volume, Options{})
		no(t, err)
		time.Sleep(3 * time.Second)
		no(t, f.Close(ctx))
		if n := blank.Stats().Writes; n != 0 {
			t.Errorf("a new file system made %d writes", n)
		}
		for _, reopen := range []func(){r.close, func() { r.v.Crash(r.f.Abort) }} {
			reopen()
			r.open()
			got := make([]byte, size+pageSize)
			n, err := r.u.Read(ctx, ino, got, 0)
			if err != nil || int64(n) != size || bytes.Count(got[:n], []byte{7}) != n {
				t.Fatalf("read %d of %d bytes, %v", n, size, err)
			}
		}
		no(t, r.f.Check(ctx))
	})
}

// Every way to delete works on a full cluster, and leads to free space.
func TestFullClusterFrees(t *testing.T) {
	tiertest.Standard(t)
	ctx := context.Background()
	for name, free := range map[string]func(r *rig, ino uint64) error{
		"unlink": func(r *rig, _ uint64) error { return r.u.Unlink(Root, "big") },
		"truncate": func(r *rig, ino uint64) error {
			_, err := r.u.SetAttr(ctx, ino, Set{Fields: SetSize, Size: 100})
			return err
		},
		"punch": func(r *rig, ino uint64) error { return r.u.Allocate(ctx, ino, PunchHole|KeepSize, 100, smallDisk) },
		"trash": func(r *rig, _ uint64) error {
			no(r.t, r.u.SetTrash(time.Hour))
			no(r.t, r.u.Unlink(Root, "big"))
			return r.f.removeAll(Root, TrashDir)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, smallDisk, func(t *testing.T, r *rig) {
				ino, _ := r.fillAll()
				no(t, free(r, ino))
				r.wantFree("afterwards")
				if _, n, err := r.fill("next", smallDisk/4); err != nil {
					t.Fatalf("%v after %d bytes", err, n)
				}
			})
		})
	}
}

// A version keeps a removed file's space, is read on a full cluster, and frees it when it is deleted.
func TestFullClusterWithVersion(t *testing.T) {
	tiertest.Standard(t)
	withRig(t, smallDisk, func(t *testing.T, r *rig) {
		ctx := t.Context()
		old, size, err := r.fill("old", smallDisk/2)
		no(t, err)
		var number uint64
		no(t, r.f.Freeze(ctx, func(ctx context.Context) error {
			v, err := r.v.Backup(ctx, volume.BackupOptions{})
			number = v.Number
			return err
		}))
		no(t, r.u.Unlink(Root, "old"))
		if _, _, err := r.fill("big", smallDisk); err != ErrNoSpace {
			t.Fatalf("beside the version: %v", err)
		}
		vol, closeVersion, err := r.v.Version(ctx, number)
		no(t, err)
		f, err := Open(ctx, vol, Options{})
		no(t, err)
		got := make([]byte, size)
		if n, err := f.Attach(ClientOptions{}).Read(ctx, old, got, 0); err != nil || int64(bytes.Count(got[:n], []byte{7})) != size {
			t.Errorf("read %d of %d bytes of the version, %v", n, size, err)
		}
		no(t, f.Close(ctx))
		no(t, closeVersion(ctx))
		no(t, r.v.DeleteVersion(ctx, number))
		no(t, r.u.Unlink(Root, "big"))
		r.wantFree("without the version")
	})
}

// When no write at all succeeds, a file system opens and reads, also one that a crash has left
// with files to delete. It takes changes again as soon as there is space.
func TestOpenWithoutAnyWrite(t *testing.T) {
	tiertest.Standard(t)
	withRig(t, 0, func(t *testing.T, r *rig) {
		ctx := t.Context()
		ino, size, err := r.fill("a", 1<<20)
		no(t, err)
		orphan, err := r.u.Temp(Root, Make{})
		no(t, err)
		no(t, r.u.Write(ctx, orphan.Ino, make([]byte, 1<<20), 0, false))
		no(t, r.f.Sync(ctx))
		r.v.Crash(r.f.Abort)
		r.v.Writes.Arm(0, math.MaxInt32)
		for round := range 2 {
			if round > 0 {
				r.close()
			}
			r.open()
			if _, err := r.u.Make(Root, "b", Make{}); err != ErrNoSpace {
				t.Errorf("a new file: %v", err)
			}
			for range 2 { // The second pass comes after background work has tried to write.
				got := make([]byte, size)
				if n, err := r.u.Read(ctx, ino, got, 0); err != nil || int64(bytes.Count(got[:n], []byte{7})) != size {
					t.Fatalf("read %d of %d bytes, %v", n, size, err)
				}
				time.Sleep(time.Minute)
			}
		}
		r.v.Writes.Clear()
		time.Sleep(10 * time.Second)
		made(t, r.u, Root, "b", modeReg, 0)
		if n := r.dataPages(); n*pageSize != size {
			t.Errorf("%d pages are mapped, want %d", n, size/pageSize)
		}
		no(t, r.f.Check(ctx))
	})
}

// Files that lie in the index give their space back too, and an empty file system takes little.
func TestSmallFilesAreFreed(t *testing.T) {
	tiertest.Standard(t)
	withRig(t, 0, func(t *testing.T, r *rig) {
		const files = 3000
		p, random := make([]byte, 2000), rand.NewChaCha8([32]byte{})
		for i := range files {
			_, _ = random.Read(p)
			no(t, r.u.Write(t.Context(), made(t, r.u, Root, fmt.Sprint(i), modeReg, 0), p, 0, false))
		}
		r.close()
		r.open()
		for i := range files {
			no(t, r.u.Unlink(Root, fmt.Sprint(i)))
		}
		time.Sleep(10 * time.Second)
		if n, err := r.f.mapped(t.Context(), run{0, dataStart}); err != nil || n*pageSize > files*2000/4 {
			t.Errorf("the index takes %d bytes, %v", n*pageSize, err)
		}
	})
}

// A file system with one small file takes few writes from its making to its close.
func TestSmallFileSystemCostsLittle(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		no(t, r.u.Fsync(t.Context(), made(t, r.u, Root, "a", modeReg, pageSize)))
		time.Sleep(time.Minute)
		r.close()
		r.open()
		time.Sleep(time.Minute)
		r.close()
		st := r.v.Stats()
		if cost := st.WriteBytes + st.Writes*pageSize; cost > 96<<10 {
			t.Errorf("%d writes of %d bytes with their headers", st.Writes, cost)
		}
	})
}
