package fs

import (
	"math"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// reopenable is a file system with a client, which ends with the test.
type reopenable struct {
	*Client
	t   *testing.T
	vol *fstest.Volume
}

func newReopenable(t *testing.T) *reopenable {
	r := &reopenable{t: t, vol: fstest.New(t, mediumtest.NewCluster(t, 3))}
	r.open()
	return r
}

func (r *reopenable) open() {
	f, err := Open(r.t.Context(), r.vol.Volume, Options{})
	no(r.t, err)
	r.Client = f.Attach(ClientOptions{})
}

func (r *reopenable) reopen() {
	r.Close()
	no(r.t, r.f.Close(r.t.Context()))
	r.open()
}

// end checks the file system and closes it.
func (r *reopenable) end() {
	defer r.vol.Close()
	r.Close()
	no(r.t, r.f.Check(r.t.Context()))
	no(r.t, r.f.Close(r.t.Context()))
}

func (r *reopenable) make(dir uint64, name string, mode uint32) uint64 {
	r.t.Helper()
	a, err := r.Make(dir, name, Make{Mode: mode | 0o755})
	no(r.t, err)
	return a.Ino
}

func errOf[T any](_ T, err error) error { return err }

// The flags refuse what they refuse on Linux, after a restart too, and leave nothing in the trash.
func TestFlags(t *testing.T) {
	ctx, u := t.Context(), newReopenable(t)
	defer u.end()
	no(t, u.SetTrash(time.Hour))
	file, dir, plain := u.make(Root, "file", modeReg), u.make(Root, "dir", modeDir), u.make(Root, "plain", modeReg)
	u.make(dir, "inside", modeReg)
	const large = 2 * referPages * pageSize
	no(t, u.Write(ctx, file, make([]byte, large), 0, false))
	no(t, u.Write(ctx, plain, make([]byte, large), 0, false))
	for _, flags := range []Flags{Immutable, AppendOnly} {
		no(t, u.SetFlags(file, flags))
		no(t, u.SetFlags(dir, flags))
		u.reopen()
		for what, err := range map[string]error{
			"overwrite":      u.Write(ctx, file, []byte("x"), 0, false),
			"copy over":      errOf(u.Copy(ctx, plain, 0, file, 0, large)),
			"punch":          u.Allocate(ctx, file, PunchHole|KeepSize, 0, 1),
			"truncate":       errOf(u.SetAttr(ctx, file, Set{Fields: SetSize})),
			"chmod":          errOf(u.SetAttr(ctx, file, Set{Fields: SetMode})),
			"set a time":     errOf(u.SetAttr(ctx, file, Set{Fields: SetMtime})),
			"setxattr":       u.SetXattr(file, "user.a", nil, 0),
			"forge flags":    u.SetXattr(plain, flagsAttr, []byte{16, 0, 0, 0}, 0),
			"remove flags":   u.RemoveXattr(file, flagsAttr),
			"link":           errOf(u.Link(file, Root, "new")),
			"unlink":         u.Unlink(Root, "file"),
			"rename":         u.Rename(Root, "file", Root, "plain", 0),
			"replace":        u.Rename(Root, "plain", Root, "file", 0),
			"exchange":       u.Rename(Root, "plain", Root, "file", RenameExchange),
			"unlink inside":  u.Unlink(dir, "inside"),
			"rename inside":  u.Rename(dir, "inside", dir, "new", 0),
			"move out":       u.Rename(dir, "inside", Root, "plain", 0),
			"replace inside": u.Rename(Root, "plain", dir, "inside", 0),
			"rename the dir": u.Rename(Root, "dir", Root, "new", 0),
		} {
			if err != ErrPerm {
				t.Errorf("flags %#x, %s: %v", flags, what, err)
			}
		}
		want := map[Flags]error{Immutable: ErrPerm, AppendOnly: nil}[flags]
		for what, err := range map[string]error{
			"append":    u.Write(ctx, file, []byte("x"), Append, false),
			"allocate":  u.Allocate(ctx, file, 0, 0, 2*large),
			"touch":     errOf(u.SetAttr(ctx, file, Set{Fields: SetAtime | SetMtime | Touch})),
			"create":    errOf(u.Make(dir, "made", Make{})),
			"link into": errOf(u.Link(plain, dir, "linked")),
			"move into": u.Rename(Root, "plain", dir, "moved", 0),
		} {
			if err != want {
				t.Errorf("flags %#x, %s: %v, want %v", flags, what, err, want)
			}
		}
		if names, err := u.ListXattr(file); len(names) > 0 || err != nil {
			t.Errorf("attributes %q, %v", names, err)
		}
	}
	if a, err := u.Lookup(dir, "inside"); a.Nlink != 1 || err != nil {
		t.Errorf("a file that was not removed has %d names, %v", a.Nlink, err)
	}
	if a, err := u.Attr(plain); a.Nlink != 2 || err != nil {
		t.Errorf("a file that was not replaced has %d names, %v", a.Nlink, err)
	}
	no(t, u.SetTrash(0))
	for _, err := range []error{u.Unlink(Root, "file"), u.Unlink(dir, "inside"), u.Rmdir(Root, "dir")} {
		if err != ErrPerm {
			t.Errorf("removal without the trash: %v", err)
		}
	}
	if err := u.SetFlags(file, 0x40); err != ErrUnsupported {
		t.Errorf("an unknown flag: %v", err)
	}
	no(t, u.SetFlags(file, 0))
	no(t, u.Unlink(Root, "file"))
}

// A whiteout takes the old name, and counts as a file immediately and after a restart.
func TestWhiteoutAndInodeCount(t *testing.T) {
	u := newReopenable(t)
	defer u.end()
	used := func(want int64) {
		t.Helper()
		if s, err := u.StatFS(Root); s.Files-s.FreeNo != want || err != nil {
			t.Errorf("%d inodes are used, want %d; %v", s.Files-s.FreeNo, want, err)
		}
	}
	used(1)
	dir := u.make(u.make(Root, "a", modeDir), "b", modeDir)
	file := u.make(dir, "old", modeReg)
	u.make(Root, "victim", modeReg)
	no(t, errOf(u.Link(file, dir, "twin")))
	used(5)
	no(t, u.RenameWhiteout(dir, "old", dir, "new", 0, 7, 8))
	used(6)
	no(t, u.RenameWhiteout(dir, "new", Root, "victim", 0, 7, 8))
	no(t, u.RenameWhiteout(Root, "a", Root, "c", RenameNoReplace, 7, 8))
	u.reopen()
	used(7)
	for _, path := range []string{"a", "c/b/old", "c/b/new"} {
		if a, err := u.Walk(Root, path); a.Mode != syscall.S_IFCHR || a.Rdev != 0 || a.UID != 7 || a.GID != 8 || err != nil {
			t.Errorf("%s: %+v, %v", path, a, err)
		}
	}
	if a, err := u.Lookup(Root, "victim"); a.Ino != file || err != nil {
		t.Errorf("the new name has %+v, %v", a, err)
	}
	if err := u.RenameWhiteout(Root, "a", Root, "c", RenameExchange, 0, 0); err != ErrInvalid {
		t.Errorf("exchange: %v", err)
	}
	no(t, u.Unlink(Root, "a"))
	used(6)
}

// A client with MaxLocks gets no more, can always unlock, and leaves no holder open at others.
func TestMaxLocks(t *testing.T) {
	u := newReopenable(t)
	defer u.end()
	file, open := u.make(Root, "a", modeReg), map[uint64]bool{}
	mirror := u.f.Attach(ClientOptions{Lock: func(_ uint64, who LockHolder, l Lock) error {
		open[who.Owner] = l.Kind != Unlock || l.From > 0 || l.To < math.MaxInt64
		return nil
	}})
	defer mirror.Close()
	c := u.f.Attach(ClientOptions{MaxLocks: 2})
	defer c.Close()
	lock := func(owner uint64, kind LockKind) error {
		return c.Lock(t.Context(), file, Lock{Owner: owner, From: 1, To: 1, Kind: kind}, nil)
	}
	no(t, lock(1, ReadLock))
	no(t, lock(2, ReadLock))
	if err := lock(3, ReadLock); err != ErrNoLocks {
		t.Errorf("a third lock: %v", err)
	}
	no(t, lock(1, Unlock))
	no(t, lock(3, ReadLock))
	if _, err := c.LockedBy(file, Lock{Owner: 4, From: 1, To: 1, Kind: ReadLock}); err != nil {
		t.Fatal(err)
	}
	if open[1] || !open[2] || !open[3] || open[4] {
		t.Errorf("holders that the other client keeps: %v", open)
	}
}
