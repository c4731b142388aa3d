package fs

import (
	"context"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// tableVersion returns the format of the index's table of files, the first thing that
// any program reads.
func tableVersion(t *testing.T, v *fstest.Volume) (version byte) {
	t.Helper()
	p := make([]byte, pageSize)
	for _, at := range []int64{0, 512 << 20} {
		no(t, v.Read(t.Context(), p, at))
		version = max(version, p[4])
	}
	return version
}

// closeAsFormat1 closes a file system without what format 2 has added.
func closeAsFormat1(t *testing.T, f *FS) {
	t.Helper()
	no(t, f.Sync(t.Context()))
	b := f.index.batch()
	for _, kind := range []byte{keyTally, keyTell, keyNames, keyEra} {
		b.drop([]byte{kind}, []byte{kind + 1})
	}
	b.set([]byte{keySuper}, append([]byte(magic), format1))
	no(t, b.commit())
	no(t, f.index.sync())
	no(t, f.Close(context.Background()))
}

// A file system of format 1 gets what format 2 has when it is opened.
func TestUpgrade(t *testing.T) {
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{})
	want := Usage{}
	dirs := []uint64{Root}
	for i := range 60 {
		up := dirs[i/2]
		d, err := u.Make(up, fmt.Sprint("d", i), Make{Mode: modeDir | 0o755})
		no(t, err)
		dirs = append(dirs, d.Ino)
		a, err := u.Make(up, fmt.Sprint("f", i), Make{UID: uint32(i % 3)})
		no(t, err)
		no(t, u.Write(t.Context(), a.Ino, make([]byte, i*200), 0, false))
		if i%7 == 0 {
			for _, name := range []string{"l", "m"} {
				_, err = u.Link(a.Ino, d.Ino, fmt.Sprint(name, i))
				no(t, err)
			}
		}
		want.add(Usage{Size: int64(i * 200), Files: 1, Dirs: 1}, 1)
	}
	u.Close()
	closeAsFormat1(t, f)
	for range 2 {
		f, err = Open(t.Context(), v.Volume, Options{})
		no(t, err)
		no(t, f.Check(t.Context()))
		u = f.Attach(ClientOptions{})
		got, err := u.Usage(t.Context(), Root)
		no(t, err)
		if got.Bytes = 0; got != want {
			t.Errorf("counted %+v, want %+v", got, want)
		}
		no(t, u.SetQuota(dirs[1], Quota{Files: 1}))
		if _, err := u.Make(dirs[1], "more", Make{}); err != ErrQuota {
			t.Errorf("one file too many: %v", err)
		}
		u.Close()
		no(t, f.Close(context.Background()))
		if got := tableVersion(t, v); got != 3 {
			t.Errorf("older programs may open it: version %d", got)
		}
	}
}
