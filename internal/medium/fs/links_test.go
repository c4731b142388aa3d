package fs

import "testing"

// A file that is down to one name counts in that one's directory, and keeps to its quota.
func TestQuotaAfterLinks(t *testing.T) {
	u := fresh(t, Options{})
	tmp, dir := made(t, u, Root, "tmp", modeDir, 0), made(t, u, Root, "d", modeDir, 0)
	no(t, u.SetQuota(dir, Quota{Bytes: 3 * pageSize}))
	link := func(ino, to uint64, name string) {
		_, err := u.Link(ino, to, name)
		no(t, err)
	}
	a, b, c := made(t, u, dir, "a", modeReg, pageSize), made(t, u, tmp, "b", modeReg, pageSize), made(t, u, dir, "c", modeReg, pageSize)
	link(a, dir, "a2")
	no(t, u.Unlink(dir, "a2"))
	link(b, dir, "b") // as git publishes
	no(t, u.Unlink(tmp, "b"))
	link(c, tmp, "c")
	made(t, u, tmp, "other", modeReg, 0)
	no(t, u.Rename(tmp, "other", tmp, "c", 0))
	if got, err := u.Usage(t.Context(), dir); err != nil || got != (Usage{Size: 3 * pageSize, Bytes: 3 * pageSize, Files: 3}) {
		t.Errorf("the directory has %+v, %v", got, err)
	}
	for _, ino := range []uint64{a, b, c} {
		if err := u.Write(t.Context(), ino, make([]byte, 2*pageSize), pageSize, false); err != ErrQuota {
			t.Errorf("file %d grows past the quota: %v", ino, err)
		}
	}
	no(t, u.f.Check(t.Context()))
}
