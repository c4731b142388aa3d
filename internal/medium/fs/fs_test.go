package fs

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestFiles(t *testing.T) {
	tiertest.Standard(t)
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	a, err := u.Make(Root, "a", Make{Mode: modeReg | 0o644})
	no(t, err)
	for _, n := range []int{10, 2000, 5000, 3 << 20} {
		data := bytes.Repeat([]byte{byte(n), 1, 2}, n/3+1)[:n]
		no(t, u.Write(t.Context(), a.Ino, data, 0, false))
		for range 2 {
			got := make([]byte, n+100)
			k, err := u.Read(t.Context(), a.Ino, got, 0)
			no(t, err)
			if !bytes.Equal(got[:k], data) {
				t.Fatalf("%d bytes: read %d others", n, k)
			}
			no(t, u.Fsync(t.Context(), a.Ino))
		}
	}
	no(t, u.Unlink(Root, "a"))
	for _, d := range f.Done() {
		if want := map[string]int64{"create": 1, "write": 4, "read": 8, "fsync": 8, "remove": 1}[d.Op]; d.Count != want || (d.Took > 0) != (want > 0) {
			t.Errorf("%s: %d in %s, want %d", d.Op, d.Count, d.Took, want)
		}
	}
	u.Close()
	no(t, f.Close(t.Context()))
}

// A full disk is told to who writes, not later; what is there can be changed and removed.
func TestFull(t *testing.T) {
	tiertest.Standard(t)
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	var free atomic.Int64
	free.Store(2<<20 + 1<<20/50)
	f, err := Open(t.Context(), v.Volume, Options{Space: func() (int64, int64) { return 1 << 20, free.Load() }})
	no(t, err)
	u := f.Attach(ClientOptions{})
	a, err := u.Make(Root, "a", Make{})
	no(t, err)
	f.purse.next.Store(time.Now().Add(time.Hour).UnixNano()) // Space does not count what is written
	data := make([]byte, 1<<20)
	no(t, u.Write(t.Context(), a.Ino, data, 0, false))
	if err := u.Write(t.Context(), a.Ino, data, 1<<20, false); err != ErrNoSpace {
		t.Fatalf("a write beyond the room: %v", err)
	}
	if err := u.Allocate(t.Context(), a.Ino, KeepSize, 0, 1<<30); err != ErrNoSpace {
		t.Fatalf("room that there is not: %v", err)
	}
	if _, err := u.Make(Root, "b", Make{}); err != ErrNoSpace {
		t.Fatalf("a new file on a full disk: %v", err)
	}
	no(t, u.Write(t.Context(), a.Ino, data[:5000], 100, false))
	no(t, u.Fsync(t.Context(), a.Ino))
	no(t, u.Unlink(Root, "a"))
	free.Store(10 << 20)
	f.purse.next.Store(0)
	_, err = u.Make(Root, "b", Make{})
	no(t, err)
	u.Close()
	no(t, f.Close(t.Context()))
}

// Attributes come with the names of a directory unless it is very large and nobody has
// looked up any of them lately.
func TestBrowsed(t *testing.T) {
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	_, err = u.Make(Root, "a", Make{})
	no(t, err)
	if !u.Browsed(Root) {
		t.Error("a small directory is not read with attributes")
	}
	dir, err := f.dir(Root)
	no(t, err)
	dir.rec.entries += browsedEntries
	f.release(dir)
	if u.Browsed(Root) {
		t.Error("a very large directory is read with attributes")
	}
	_, err = u.Lookup(Root, "a")
	no(t, err)
	n := 0
	for u.Browsed(Root) {
		n++
	}
	if n != browsedReads-1 {
		t.Errorf("after a name was looked up, %d reads had attributes", n)
	}
	u.Close()
	f.Abort()
}

// Of a file of any size only some extents are in memory.
func TestManyRegions(t *testing.T) {
	tiertest.Standard(t)
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	a, err := u.Make(Root, "a", Make{})
	no(t, err)
	const n, step = 2*maxRegions + 10, regionPages * pageSize
	for i := range int64(n) {
		no(t, u.Write(t.Context(), a.Ino, binary.BigEndian.AppendUint64(nil, uint64(i)), i*step, false))
		if i%512 == 0 {
			no(t, u.Fsync(t.Context(), a.Ino))
		}
	}
	no(t, f.Sync(t.Context()))
	for i := range int64(n) {
		var got [8]byte
		_, err := u.Read(t.Context(), a.Ino, got[:], i*step)
		no(t, err)
		if beUint64(got[:]) != uint64(i) {
			t.Fatalf("region %d has the data of %d", i, beUint64(got[:]))
		}
	}
	in, err := f.get(a.Ino)
	no(t, err)
	if len(in.regions) > maxRegions+1 {
		t.Errorf("the extents of %d regions are in memory", len(in.regions))
	}
	f.put(in)
	no(t, u.Unlink(Root, "a"))
	no(t, f.Check(t.Context()))
	u.Close()
	no(t, f.Close(t.Context()))
}

// A file of one page is synced by one write, that of the index. It outlives a crash, and can grow.
func TestSyncedPage(t *testing.T) {
	ctx := t.Context()
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	defer v.Close()
	want := bytes.Repeat([]byte("page"), pageSize/4)
	f, err := Open(ctx, v.Volume, Options{WriteDelay: time.Hour})
	no(t, err)
	u := f.Attach(ClientOptions{})
	a, err := u.Make(Root, "a", Make{Mode: modeReg | 0o644})
	no(t, err)
	no(t, u.Write(ctx, a.Ino, want, 0, false))
	for _, pages := range []int64{0, 2} {
		no(t, u.Fsync(ctx, a.Ino))
		f.Abort()
		f, err = Open(ctx, v.Volume, Options{})
		no(t, err)
		u = f.Attach(ClientOptions{})
		got := make([]byte, 2*pageSize)
		n, err := u.Read(ctx, a.Ino, got, 0)
		no(t, err)
		in, err := f.get(a.Ino)
		no(t, err)
		in.mu.Lock()
		if !bytes.Equal(got[:n], want) || in.rec.pages != pages {
			t.Errorf("%d bytes in %d pages, want %d in %d", n, in.rec.pages, len(want), pages)
		}
		f.release(in)
		no(t, u.Write(ctx, a.Ino, []byte("more"), int64(len(want)), false))
		want = append(want, "more"...)
	}
	u.Close()
	no(t, f.Close(ctx))
}

// A file that cannot be read is not left out of a listing as if it were gone.
func TestListUnreadable(t *testing.T) {
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	a, err := u.Make(Root, "a", Make{})
	no(t, err)
	u.Close()
	no(t, f.Close(t.Context()))
	f, err = Open(t.Context(), v.Volume, Options{})
	no(t, err)
	defer f.Abort()
	b, k := f.index.batch(), key1(keyInode, a.Ino)
	b.set(k.one(), []byte("damaged"))
	no(t, b.commit())
	if f.Attach(ClientOptions{}).ReadDirAttr(Root, 0, func(*Entry, *Attr) bool { return true }) == nil {
		t.Error("the listing tells of no error")
	}
}
