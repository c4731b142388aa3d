package fuse

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

func handleOf(t *testing.T, path string) unix.FileHandle {
	t.Helper()
	h, _, err := unix.NameToHandleAt(unix.AT_FDCWD, path, 0)
	no(t, err)
	return h
}

// openHandle returns the error of opening a handle on a mount.
func openHandle(t *testing.T, m *Mount, h unix.FileHandle) error {
	t.Helper()
	dir, err := unix.Open(m.Dir(), unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	no(t, err)
	defer unix.Close(dir)
	fd, err := unix.OpenByHandleAt(dir, h, unix.O_RDONLY|unix.O_CLOEXEC)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// A handle stays the same through pauses, whoever serves the mount then, and works on another mount.
func TestExportedHandleIsStable(t *testing.T) {
	p := newPrimary(t)
	m := p.mount(true, Options{Flags: FlagNFSExport})
	no(t, os.WriteFile(m.Dir()+"/a", nil, 0o644))
	h := handleOf(t, m.Dir()+"/a")
	m.o = Options{} // Only the ticket tells the next primary.
	for _, remote := range []bool{false, true} {
		m.pause()
		p.restart()
		no(t, m.resume(remote))
		no(t, os.Link(m.Dir()+"/a", m.Dir()+"/b"))
		if now := handleOf(t, m.Dir()+"/b"); !slices.Equal(now.Bytes(), h.Bytes()) {
			t.Fatalf("the handle %x has become %x", h.Bytes(), now.Bytes())
		}
		no(t, os.Remove(m.Dir()+"/b"))
	}
	no(t, openHandle(t, p.mount(false, Options{Flags: FlagNFSExport}).Mount, h))
}

// A file system that goes on from an earlier state hands out inode numbers again.
func TestExportedHandleNamesNoOtherFile(t *testing.T) {
	p := newPrimary(t)
	var empty uint64
	no(t, p.f.Freeze(t.Context(), func(ctx context.Context) error {
		made, err := p.v.Backup(ctx, volume.BackupOptions{})
		empty = made.Number
		return err
	}))
	create := func() (*moving, uint64) {
		m := p.mount(false, Options{Flags: FlagNFSExport})
		no(t, os.WriteFile(m.Dir()+"/a", nil, 0o644))
		var st unix.Stat_t
		no(t, unix.Stat(m.Dir()+"/a", &st))
		return m, st.Ino
	}
	m, first := create()
	h := handleOf(t, m.Dir()+"/a")
	no(t, m.Unmount(false))
	no(t, p.f.Close(t.Context()))
	p.v.Clone(empty)
	p.open()
	m, second := create()
	if err := openHandle(t, m.Mount, h); first != second || !errors.Is(err, unix.ESTALE) {
		t.Fatalf("inodes %d and %d: the old handle gives %v; want the same number, and ESTALE", first, second, err)
	}
}

// Two mounts give their first slot to different versions.
func TestExportedHandleNamesNoOtherVersion(t *testing.T) {
	h := newHistory(t)
	h.backup("one", "1")
	h.backup("two", "2")
	mount := func() *Mount {
		m, err := New(h.raw.f, t.TempDir(), Options{Flags: FlagNFSExport, Versions: &Versions{List: h.list, Find: h.find, Open: h.open}})
		no(t, err)
		t.Cleanup(func() { no(t, m.Unmount(false)) })
		return m
	}
	a, b := mount(), mount()
	one := handleOf(t, a.Dir()+"/.versions/one/d/a")
	handleOf(t, b.Dir()+"/.versions/two/d/a")
	no(t, openHandle(t, a, one))
	if err := openHandle(t, b, one); !errors.Is(err, unix.ESTALE) {
		t.Fatalf("the handle of another version gives %v, want ESTALE", err)
	}
}

func TestExportedChangesAreDurable(t *testing.T) {
	for name, change := range map[string]func(dir string) error{
		"name":      func(dir string) error { return os.Mkdir(dir+"/d", 0o711) },
		"attribute": func(dir string) error { return errors.Join(os.Mkdir(dir+"/d", 0o700), os.Chmod(dir+"/d", 0o711)) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrimary(t)
			m := p.mount(true, Options{Flags: FlagNFSExport})
			no(t, change(m.Dir()))
			p.v.Crash(p.f.Abort)
			no(t, m.Abort())
			p.open()
			c := p.f.Attach(fs.ClientOptions{})
			defer c.Close()
			if a, err := c.Lookup(fs.Root, "d"); err != nil || a.Mode&0o777 != 0o711 {
				t.Fatalf("after a crash, the directory has the mode %o: %v", a.Mode, err)
			}
		})
	}
}

// The primary answers each lookup and each change.
func TestExportedMountHasNoEarlyAnswers(t *testing.T) {
	p := newPrimary(t)
	m := p.mountCounted(t, Options{Flags: FlagNFSExport})
	const files = 10
	no(t, os.Mkdir(m.Dir()+"/d", 0o755))
	m.count(func() {
		for n := range files {
			no(t, withFile(numbered(m.Dir()+"/d", n), unix.O_WRONLY|unix.O_CREAT, changeNewFile))
		}
	})
	if early := m.early.Load(); early != 0 {
		t.Errorf("%d changes have had early answers", early)
	}
	no(t, os.Mkdir(m.Dir()+"/e", 0o755))
	var st unix.Stat_t
	dir, err := unix.Open(m.Dir()+"/e", unix.O_PATH|unix.O_CLOEXEC, 0)
	no(t, err)
	defer unix.Close(dir)
	m.count(func() { err = unix.Fstatat(dir, "absent", &st, 0) })
	if n := m.requests[opLookup].Load(); n == 0 || !errors.Is(err, unix.ENOENT) {
		t.Errorf("an absent name gives %v, after %d lookups at the primary", err, n)
	}
}

// A file that a mount knows only from a listing has the same handle as elsewhere.
func TestExportedListingGivesSameHandle(t *testing.T) {
	p, o := newPrimary(t), Options{Flags: FlagNFSExport}
	first := p.mount(false, o)
	shell(t, first.Dir(), "mkdir d; touch d/a")
	want := handleOf(t, first.Dir()+"/d/a")
	no(t, first.Unmount(false))
	// The next opening knows of no recent changes, which would prevent leases.
	p.restart()
	eventually(t, func() error { // On a busy machine, leases may expire during any one try.
		m := p.mountCounted(t, o)
		shell(t, m.Dir(), "ls d")
		m.count(func() {
			if got := handleOf(t, m.Dir()+"/d/a"); !slices.Equal(got.Bytes(), want.Bytes()) {
				t.Fatalf("the handle %x has become %x", want.Bytes(), got.Bytes())
			}
		})
		if m.requests[opLookup].Load() != 0 {
			return errors.New("the listing has not given the file's entry")
		}
		return nil
	})
}

// The shares' own directories are missing only from the top listing of an exported mount, and still have their names.
func TestExportedListingOmitsShareState(t *testing.T) {
	p := newPrimary(t)
	exported := p.mount(false, Options{Flags: FlagNFSExport}).Dir()
	shell(t, exported, "mkdir -p .atoll-nfs .atoll-smb d/.atoll-nfs; touch .atoll-nfs/lock $(seq 300)")
	for dir, want := range map[string]int{exported: 301, exported + "/d": 1, exported + "/.atoll-nfs": 1, p.mount(false, Options{}).Dir(): 303} {
		if entries, err := os.ReadDir(dir); len(entries) != want {
			t.Errorf("%s lists %d entries, want %d: %v", dir, len(entries), want, err)
		}
	}
}

// An exported mount shows a mode that gives nobody more than the ACL, also one that another mount sets later.
func TestExportedModeObeysACL(t *testing.T) {
	const owner, user, ownGroup, group, mask, other = 1, 2, 4, 8, 0x10, 0x20
	p := newPrimary(t)
	plain, exported := p.mount(false, Options{}).Dir(), p.mount(true, Options{Flags: FlagNFSExport}).Dir()
	for name, c := range map[string]struct {
		entries [][2]byte
		want    os.FileMode
	}{
		"user-admitted":  {[][2]byte{{owner, 6}, {user, 6}, {ownGroup, 0}, {mask, 6}, {other, 0}}, 0o600},
		"user-excluded":  {[][2]byte{{owner, 6}, {user, 0}, {ownGroup, 4}, {mask, 4}, {other, 4}}, 0o600},
		"user-limited":   {[][2]byte{{owner, 7}, {user, 5}, {ownGroup, 7}, {mask, 7}, {other, 7}}, 0o755},
		"user-masked":    {[][2]byte{{owner, 7}, {user, 7}, {ownGroup, 7}, {mask, 4}, {other, 7}}, 0o744},
		"group-excluded": {[][2]byte{{owner, 7}, {ownGroup, 7}, {group, 0}, {mask, 7}, {other, 5}}, 0o770},
		"group-admitted": {[][2]byte{{owner, 7}, {ownGroup, 5}, {group, 7}, {mask, 7}, {other, 5}}, 0o755},
		"only-a-mask":    {[][2]byte{{owner, 6}, {ownGroup, 4}, {mask, 6}, {other, 6}}, 0o646},
		"only-a-mode":    {[][2]byte{{owner, 6}, {ownGroup, 6}, {other, 4}}, 0o664},
	} {
		acl := binary.LittleEndian.AppendUint32(nil, 2)
		for _, e := range c.entries {
			acl = binary.LittleEndian.AppendUint32(append(acl, e[0], 0, e[1], 0), 2002)
		}
		want := func(path string) {
			t.Helper()
			info, err := os.Stat(exported + path)
			if no(t, err); info.Mode().Perm() != c.want {
				t.Errorf("%s has the mode %v, want %v", path, info.Mode(), c.want)
			}
		}
		file, dir := "/"+name, "/"+name+".d"
		shell(t, exported, "touch ."+file+"; mkdir ."+dir+"; stat ."+file+" ."+dir)
		no(t, errors.Join(unix.Setxattr(plain+file, aclName, acl, 0), unix.Setxattr(plain+dir, aclName, acl, 0)))
		want(file)
		want(dir)
		no(t, os.Truncate(exported+file, 1))
		want(file)
		no(t, unix.Setxattr(plain+dir, "system.posix_acl_default", acl, 0))
		no(t, os.WriteFile(exported+dir+"/heir", nil, 0o777))
		want(dir + "/heir")
	}
	if got := shell(t, plain, "stat -c %a user-admitted user-excluded"); got != "660 644" {
		t.Errorf("the other mount shows the modes %s", got)
	}
}

func TestVersionsNamedByTime(t *testing.T) {
	noon := time.Date(2026, 12, 28, 13, 0, 0, 0, time.FixedZone("", 3600))
	list, find := namedByTime(Versions{
		Times: func() map[uint64]time.Time {
			return map[uint64]time.Time{1: noon, 2: noon.Add(time.Millisecond), 3: noon.Add(time.Second)}
		},
		Find: func(string) (uint64, error) { return 7, nil },
	})
	if got := list(); !slices.Equal(got, []string{"@GMT-2026.12.28-12.00.00", "@GMT-2026.12.28-12.00.01"}) {
		t.Errorf("the names are %q", got)
	}
	for name, want := range map[string]uint64{"@GMT-2026.12.28-12.00.00": 2, "@GMT-2026.12.28-12.00.01": 3, "monday": 7} {
		if got, err := find(name); got != want || err != nil {
			t.Errorf("%s means version %d, %v; want %d", name, got, err, want)
		}
	}
}
