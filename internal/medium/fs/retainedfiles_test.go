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

func TestDefaultRetentionRefusesRenamesToNewKeys(t *testing.T) {
	u := newReopened(t).Attach(ClientOptions{})
	no(t, u.SetVersioning(func(v *Versioning) { *v = Versioning{State: VersioningEnabled, ObjectLock: true} }))
	made(t, u, Root, "unlocked", modeReg, 0)
	no(t, u.SetVersioning(func(v *Versioning) { v.Mode, v.Days = Governance, 1 }))
	state := made(t, u, Root, nfsStateDir, modeDir, 0)
	made(t, u, state, "file", modeReg, 0)
	made(t, u, made(t, u, state, "dir", modeDir, 0), "file", modeReg, 0)
	made(t, u, Root, "empty", modeDir, 0)
	for _, test := range []struct {
		dir    uint64
		name   string
		newDir uint64
		to     string
		flags  uint32
		want   error
	}{
		{Root, "unlocked", Root, "new", 0, ErrPerm},
		{state, "file", Root, "new", 0, ErrPerm},
		{state, "dir", Root, "new", 0, ErrCrossDevice},
		{Root, nfsStateDir, Root, "new", 0, ErrCrossDevice},
		{Root, "empty", state, "file", RenameExchange, ErrPerm},
		{state, "file", state, "new", 0, nil},
		{Root, "empty", Root, "new", 0, nil},
	} {
		if err := u.Rename(test.dir, test.name, test.newDir, test.to, test.flags); err != test.want {
			t.Errorf("%+v: %v", test, err)
		}
	}
}
