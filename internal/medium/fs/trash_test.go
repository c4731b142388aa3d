package fs

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// What is removed or replaced can be put back, with its directories, until its time is over.
func TestTrash(t *testing.T) {
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	no(t, u.SetTrash(48*time.Hour))
	made := func(up uint64, name string, mode uint32) uint64 {
		t.Helper()
		a, err := u.Make(up, name, Make{Mode: mode | 0o755})
		no(t, err)
		return a.Ino
	}
	d := made(Root, "d", modeDir)
	e := made(d, "e", modeDir)
	for _, name := range []string{"a", "b"} {
		no(t, u.Write(t.Context(), made(e, name, modeReg), []byte(name), 0, false))
	}
	no(t, u.Rename(e, "a", e, "b", 0)) // the old b goes
	no(t, u.Unlink(e, "b"))
	if err := u.Rmdir(Root, "d"); err != ErrNotEmpty {
		t.Errorf("removed a directory with something in it: %v", err)
	}
	no(t, u.Rmdir(d, "e"))
	no(t, u.Rmdir(Root, "d"))
	if _, err := u.Lookup(Root, "d"); err != ErrNotExist {
		t.Fatalf("still there: %v", err)
	}
	no(t, f.Check(t.Context()))
	u.Close()
	no(t, f.Close(t.Context()))
	f, err = Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u = f.Attach(ClientOptions{})
	var hours []string
	trash, err := u.Lookup(Root, TrashDir)
	no(t, err)
	no(t, u.ReadDir(trash.Ino, 2, func(e *Entry) bool { hours = append(hours, e.Name); return true }))
	back := 0
	for _, hour := range hours {
		n, _, err := u.PutBack(t.Context(), hour, nil)
		no(t, err)
		back += n
	}
	if back != 3 { // one of both called b, and two directories
		t.Errorf("%d are back", back)
	}
	b, err := u.Walk(Root, "d/e/b")
	no(t, err)
	text := make([]byte, 10)
	if n, err := u.Read(t.Context(), b.Ino, text, 0); err != nil || string(text[:n]) != "a" || b.Nlink != 1 {
		t.Errorf("put back %q with %d names, %v; want what was removed last", text[:n], b.Nlink, err)
	}
	no(t, u.Unlink(e, "b"))
	no(t, f.expire(time.Now().Add(47*time.Hour)))
	if got, err := u.Usage(t.Context(), trash.Ino); err != nil || got.Dirs == 0 {
		t.Errorf("removed before its time: %+v, %v", got, err)
	}
	no(t, f.expire(time.Now().Add(51*time.Hour)))
	if got, err := u.Usage(t.Context(), trash.Ino); err != nil || got.Dirs == 0 {
		t.Errorf("removed by a clock that may be wrong: %+v, %v", got, err)
	}
	no(t, f.expire(time.Now().Add(52*time.Hour)))
	if got, err := u.Usage(t.Context(), Root); err != nil || got != (Usage{Dirs: 3}) {
		t.Errorf("there are %+v, %v; want d, e and the trash", got, err)
	}
	no(t, f.Check(t.Context()))
	u.Close()
	no(t, f.Close(t.Context()))
}
