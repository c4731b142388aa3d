package fs

import (
	"testing"
	"time"
)

func TestRefusedChangeLeavesNothingInTrash(t *testing.T) {
	u := newReopened(t).Attach(ClientOptions{})
	no(t, u.SetTrash(time.Hour))
	no(t, u.SetVersioning(func(v *Versioning) { *v = Versioning{State: VersioningEnabled, ObjectLock: true} }))
	made(t, u, Root, "new", modeReg, 0)
	old := made(t, u, Root, "old", modeReg, 0)
	refused := func(what string, err, want error) {
		t.Helper()
		if a, attrErr := u.Attr(old); err != want || attrErr != nil || a.Nlink != 1 {
			t.Fatalf("%s returns %v, want %v; the file has %d names, %v", what, err, want, a.Nlink, attrErr)
		}
	}
	stale := &Attr{Ino: old, Size: 1}
	refused("a stale replacement", u.ReplaceUnchanged(Root, "new", "old", stale), ErrStale)
	refused("a stale removal", u.UnlinkUnchanged(Root, "old", stale), ErrStale)
	no(t, u.SetVersioning(func(v *Versioning) { v.Mode, v.Days = Governance, 1 }))
	refused("a rename under a default retention", u.Rename(Root, "new", Root, "old", 0), ErrPerm)
}
