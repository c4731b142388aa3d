package fs

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

// putObject publishes a new file of a size.
func putObject(t *testing.T, u *Client, dir uint64, name string, size int) error {
	t.Helper()
	temp, err := u.Temp(dir, Make{})
	no(t, err)
	defer u.Forget(temp.Ino, 1)
	if size > 0 {
		no(t, u.Write(t.Context(), temp.Ino, make([]byte, size), 0, false))
	}
	_, err = u.Publish(t.Context(), temp.Ino, "label", Target{Dir: dir, Name: name})
	return err
}

func TestPruneKeepsWhatWasConfigured(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		set := func(s Set) func(uint64) error {
			return func(ino uint64) error { _, err := u.SetAttr(t.Context(), ino, s); return err }
		}
		changes := map[string]func(uint64) error{
			"mode": set(Set{Fields: SetMode, Mode: 0o700}), "owner": set(Set{Fields: SetUID, UID: 7}), "time": set(Set{Fields: SetMtime}),
			"xattr": func(ino uint64) error { return u.SetXattr(ino, "user.a", []byte("b"), 0) },
			"quota": func(ino uint64) error { return u.SetQuota(ino, Quota{Files: 5}) },
			"quota of a deleted key": func(ino uint64) error {
				return errors.Join(u.SetQuota(ino, Quota{Files: 5}), u.Relabel(ino, false, func(Object) (string, error) { return "", nil }))
			},
		}
		for name, change := range changes {
			dir, err := u.MakeImplicit(Root, name, Make{})
			no(t, err)
			no(t, errors.Join(change(dir.Ino), u.SyncObjects()))
		}
		u = cut()
		for name := range changes {
			if err := u.Prune(Root, name); name == "time" && err != nil || name != "time" && err != ErrNotEmpty {
				t.Errorf("pruning after a change of the %s: %v", name, err)
			}
		}
	})
}

func TestReplacingAtTheQuota(t *testing.T) {
	u := fresh(t, Options{})
	dir, full := made(t, u, Root, "d", modeDir, 0), Quota{Files: 1, Bytes: 4 * pageSize}
	no(t, errors.Join(u.SetQuota(dir, full), putObject(t, u, dir, "k", 4*pageSize), u.SetQuota(Root, Quota{Files: 2})))
	no(t, putObject(t, u, dir, "k", 4*pageSize))
	refused := func(what, name string, size int) {
		t.Helper()
		if err := putObject(t, u, dir, name, size); err != ErrQuota {
			t.Errorf("%s: %v, want %v", what, err, ErrQuota)
		}
		if a, err := u.Lookup(dir, "k"); err != nil || a.Nlink != 1 {
			t.Errorf("after %s the object has %d names: %v", what, a.Nlink, err)
		}
	}
	refused("one more object", "other", 0)
	refused("a larger object", "k", 5*pageSize)
	no(t, u.SetTrash(time.Hour))
	refused("an object whose predecessor stays in the trash", "k", 0)
	no(t, u.SetQuota(Root, Quota{}))
	no(t, putObject(t, u, dir, "k", 4*pageSize))
}

func TestLabelsNeedSpace(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 30)
	u := fresh(t, Options{Space: func() (int64, int64) { return 1 << 30, free.Load() }})
	file := made(t, u, Root, "a", modeReg, 0)
	temp, err := u.Temp(Root, Make{})
	no(t, err)
	free.Store(0)
	u.f.purse.next.Store(0)
	edit := func(Object) (string, error) { return "label", nil }
	_, published := u.Publish(t.Context(), temp.Ino, "label", Target{Dir: Root, Name: "k"})
	if labelled := u.Relabel(file, true, edit); published != ErrNoSpace || labelled != ErrNoSpace {
		t.Errorf("Publish: %v; Relabel: %v; want %v", published, labelled, ErrNoSpace)
	}
	no(t, u.Relabel(file, false, edit))
}

func TestSeenRenameOutlivesAPowerCut(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		no(t, errors.Join(putObject(t, u, Root, "old", 0), u.SyncObjects(), u.Rename(Root, "old", Root, "new", 0)))
		_, err := u.FindObject(Root, "new")
		no(t, err)
		if u.f.index.synced.Load() < u.f.index.done.Load() {
			t.Error("the name was shown before it was durable")
		}
		_, err = cut().FindObject(Root, "new")
		no(t, err)
	})
}
