package fs

import "testing"

func TestDefaultRetentionRefusesNewFiles(t *testing.T) {
	u := newReopened(t).Attach(ClientOptions{})
	no(t, u.SetVersioning(func(v *Versioning) {
		*v = Versioning{State: VersioningEnabled, ObjectLock: true, Mode: Governance, Days: 1}
	}))
	for _, dir := range []uint64{Root, made(t, u, Root, "d", modeDir, 0)} {
		if _, err := u.Make(dir, "f", Make{}); err != ErrPerm {
			t.Errorf("a new file in directory %d: %v", dir, err)
		}
	}
	made(t, u, made(t, u, Root, nfsStateDir, modeDir, 0), "lock", modeReg, 0)
}
