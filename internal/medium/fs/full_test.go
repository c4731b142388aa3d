package fs

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// fresh returns a client of a new file system, which ends with the test.
func fresh(t *testing.T, o Options) *Client {
	t.Helper()
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	f, err := Open(t.Context(), v.Volume, o)
	no(t, err)
	t.Cleanup(func() {
		no(t, f.Close(context.Background()))
		v.Close()
	})
	return f.Attach(ClientOptions{})
}

// made makes a directory, or a file of a size.
func made(t *testing.T, u *Client, up uint64, name string, mode uint32, size int) uint64 {
	t.Helper()
	a, err := u.Make(up, name, Make{Mode: mode | 0o755})
	no(t, err)
	if size > 0 {
		no(t, u.Write(t.Context(), a.Ino, make([]byte, size), 0, false))
	}
	return a.Ino
}

// When nothing more may be made, files can be removed all the same, and the trash keeps them.
func TestTrashWhenFull(t *testing.T) {
	for _, want := range []error{ErrNoSpace, ErrQuota} {
		var free atomic.Int64
		free.Store(1 << 30)
		u := fresh(t, Options{Space: func() (int64, int64) { return 1 << 30, free.Load() }})
		no(t, u.SetTrash(time.Hour))
		a := made(t, u, Root, "a", modeReg, 1)
		made(t, u, Root, "d", modeDir, 0)
		if want == ErrQuota {
			no(t, u.SetQuota(Root, Quota{Files: 2}))
		} else {
			free.Store(0)
			u.f.purse.next.Store(0)
		}
		if _, err := u.Make(Root, "b", Make{}); err != want {
			t.Fatalf("one more file: %v, want %v", err, want)
		}
		no(t, u.Unlink(Root, "a"))
		no(t, u.Rmdir(Root, "d"))
		if got, err := u.Attr(a); err != nil || got.Nlink != 1 {
			t.Errorf("the file has %d names in the trash, %v", got.Nlink, err)
		}
		no(t, u.f.Check(t.Context()))
	}
}
