package fs

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func TestObjectsFromBeforeVersioningAreKept(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		ctx := t.Context()
		dir := made(t, u, Root, "d", modeDir, 0)
		file, key := made(t, u, dir, "k", modeReg, 0), made(t, u, Root, "key", modeDir, 0)
		_, err := u.Link(made(t, u, Root, "linked", modeReg, 0), Root, "other")
		no(t, errors.Join(err, u.Write(ctx, file, []byte("old"), 0, false), u.Relabel(key, true, func(Object) (string, error) { return "label", nil })))
		setState(t, u, VersioningEnabled, false)
		u = cut()
		later := made(t, u, Root, "later", modeReg, 0)
		second := func(_ any, err error) error { return err }
		for what, err := range map[string]error{
			"write": u.Write(ctx, file, []byte("x"), 0, false), "truncate": second(u.SetAttr(ctx, file, Set{Fields: SetSize})),
			"unlink": u.Unlink(dir, "k"), "rename": u.Rename(dir, "k", Root, "k", 0), "replace": u.Rename(Root, "later", dir, "k", 0),
			"publish": putObject(t, u, dir, "k", 1), "chattr": u.SetFlags(file, 0), "rmdir": u.Rmdir(Root, "key"),
		} {
			if err != ErrPerm {
				t.Errorf("%s: %v, want %v", what, err, ErrPerm)
			}
		}
		if err := u.Rename(Root, "d", Root, "e", 0); err != ErrCrossDevice {
			t.Fatalf("renaming their directory: %v, want %v", err, ErrCrossDevice)
		}
		no(t, u.Write(ctx, later, []byte("x"), 0, false))
		for key, old := range map[string]string{"d/k": "old", "linked": ""} {
			mustPut(t, u, key, "new", ObjectLock{})
			if got, _ := versionsOf(t, u, key); !slices.Equal(got, []modelVersion{{"new", false}, {old, true}}) {
				t.Errorf("%s has %v", key, got)
			}
		}
		no(t, u.f.Sync(ctx))
	})
}

func TestVersioningLeavesSystemDirsWritable(t *testing.T) {
	u := fresh(t, Options{})
	dirs := map[uint64]uint64{}
	for _, name := range systemDirs() {
		top := made(t, u, Root, name, modeDir, 0)
		dirs[top] = made(t, u, top, "d", modeDir, 0)
		made(t, u, dirs[top], "file", modeReg, 1)
	}
	setState(t, u, VersioningEnabled, false)
	for top, dir := range dirs {
		no(t, errors.Join(u.Rename(top, "d", top, "e", 0), u.Unlink(dir, "file")))
	}
}

// Release 0.5.0 did not record when versioning was enabled, and promised that a mount's later files stay writable.
func TestVersioningWithoutARecordOfItsStart(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		made(t, u, Root, "migrated", modeReg, 1)
		no(t, putObject(t, u, Root, "uploaded", 1))
		setState(t, u, VersioningEnabled, false)
		made(t, u, Root, "of a mount", modeReg, 1)
		b := u.f.index.batch()
		b.delete([]byte{keyStart})
		no(t, errors.Join(b.commit(), u.f.Sync(t.Context())))
		u = cut()
		no(t, errors.Join(putObject(t, u, Root, "copied", 1), u.f.Sync(t.Context())))
		u = cut()
		for name, want := range map[string]error{"migrated": ErrPerm, "uploaded": ErrPerm, "of a mount": nil, "copied": nil} {
			if err := u.Unlink(Root, name); err != want {
				t.Errorf("removing %q: %v, want %v", name, err, want)
			}
		}
		golden(t, "v4.start", versioningStart{1 << 40, true}.encode())
	})
}

func TestVersionsAreDatedWhenTheyBecameCurrent(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		setState(t, u, VersioningEnabled, false)
		backdated, dir := made(t, u, Root, "backdated", modeReg, 1), made(t, u, Root, "staged", modeDir, 0)
		made(t, u, dir, "moved", modeReg, 1)
		time.Sleep(time.Hour)
		arrived := time.Now().UnixNano()
		_, errLink := u.Link(made(t, u, Root, "linked", modeReg, 1), Root, "other")
		_, err := u.SetAttr(t.Context(), backdated, Set{Fields: SetMtime, Mtime: 1})
		no(t, errors.Join(errLink, err, u.Rename(Root, "staged", Root, "d", 0)))
		time.Sleep(time.Hour)
		for _, key := range []string{"backdated", "linked", "d/moved"} {
			_, before := versionsOf(t, u, key)
			mustPut(t, u, key, "new", ObjectLock{})
			_, after := versionsOf(t, u, key)
			for _, since := range []int64{before[0].Since, after[1].Since} {
				if off := time.Duration(since - arrived); off < 0 || off > time.Minute {
					t.Errorf("the date of %s is off by %v", key, off)
				}
			}
		}
		no(t, u.f.Sync(t.Context()))
	})
}

func TestNewBucketsAreClosedToOtherUsers(t *testing.T) {
	unused, used := fresh(t, Options{}), fresh(t, Options{})
	made(t, used, Root, "file", modeReg, 0)
	no(t, errors.Join(unused.f.BecomeBucket(), used.f.BecomeBucket()))
	for u, want := range map[*Client]uint32{fresh(t, Options{Bucket: true}): 0o700, unused: 0o700, used: 0o755} {
		if root, err := u.Attr(Root); err != nil || root.Mode != modeDir|want {
			t.Errorf("the root has the mode %o, want %o: %v", root.Mode, want, err)
		}
	}
}
