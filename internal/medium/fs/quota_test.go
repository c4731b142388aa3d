package fs

import (
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Quotas hold for all below a directory, for users, and after the file system was closed.
func TestQuota(t *testing.T) {
	tiertest.Standard(t)
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	node := func(up uint64, name string, mode, uid uint32) uint64 {
		t.Helper()
		a, err := u.Make(up, name, Make{Mode: mode | 0o755, UID: uid})
		no(t, err)
		return a.Ino
	}
	dir := node(Root, "d", modeDir, 0)
	no(t, u.SetQuota(dir, Quota{Bytes: 1 << 20, Files: 4}))
	no(t, u.SetQuota(OfUser(7), Quota{Bytes: 8 << 10}))
	a := node(node(dir, "e", modeDir, 0), "a", modeReg, 0)
	data := make([]byte, 1<<20)
	write := func(ino uint64, off, n int, want error) {
		t.Helper()
		if err := u.Write(t.Context(), ino, data[:n], int64(off), false); err != want {
			t.Fatalf("write %d bytes at %d: %v, want %v", n, off, err, want)
		}
	}
	write(a, 0, 512<<10, nil)
	write(a, 0, 512<<10, nil) // takes nothing
	write(a, 512<<10, 512<<10, nil)
	u.Close()
	no(t, f.Close(t.Context()))
	f, err = Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u = f.Attach(ClientOptions{})
	write(a, 1<<20, 1, ErrQuota)
	write(a, 100, 5000, nil)
	b := node(Root, "b", modeReg, 7)
	write(b, 0, 8<<10, nil)
	write(b, 8<<10, 1, ErrQuota)
	node(dir, "f", modeReg, 0)
	node(dir, "g", modeReg, 0)
	if _, err := u.Make(dir, "h", Make{}); err != ErrQuota {
		t.Fatalf("one file too many: %v", err)
	}
	no(t, u.Rename(dir, "e", Root, "e", 0)) // what is below it goes along
	write(a, 1<<20, 1<<20, nil)
	node(dir, "h", modeReg, 0)
	q, used, err := u.Quota(t.Context(), dir)
	no(t, err)
	if q.Files != 4 || used != (Usage{Files: 3}) {
		t.Fatalf("quota %+v, used %+v", q, used)
	}
	no(t, u.SetQuota(OfUser(7), Quota{}))
	write(b, 8<<10, 1<<20, nil)
	no(t, f.Check(t.Context()))
	u.Close()
	no(t, f.Close(t.Context()))
}
