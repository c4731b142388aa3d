package fuse

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// as runs a command as a user who is not root.
func as(t *testing.T, uid, gid uint32, args ...string) {
	t.Helper()
	c := exec.Command(args[0], args[1:]...)
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: gid}}
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

// mode asks for nothing but the mode, which the kernel answers from memory if it can.
func mode(t *testing.T, path string) uint32 {
	t.Helper()
	var st unix.Statx_t
	no(t, unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MODE, &st))
	return uint32(st.Mode) & 0o7777
}

// The kernel hears of setuid and setgid bits that a write or an ACL took away.
func TestDemotedAtOnce(t *testing.T) {
	onBothKinds(t, testDemotedAtOnce)
}

func testDemotedAtOnce(t *testing.T, m *Mount) {
	no(t, errors.Join(os.Chmod(m.Dir(), 0o777), os.Chmod(filepath.Dir(m.Dir()), 0o755)))
	file := m.Dir() + "/x"
	no(t, os.WriteFile(file, make([]byte, 8192), 0o666))
	no(t, os.Chown(file, 1000, 1000))
	for _, flag := range []string{"direct", "dsync"} {
		no(t, syscall.Chmod(file, 0o6777))
		mode(t, file)
		as(t, 1000, 1000, "dd", "if=/dev/zero", "of="+file, "bs=4096", "count=1", "conv=notrunc", "oflag="+flag)
		if got := mode(t, file); got != 0o777 {
			t.Errorf("after a write (%s) the mode is %o", flag, got)
		}
	}
	no(t, syscall.Chmod(file, 0o6777))
	mode(t, file)
	as(t, 1000, 1000, "fallocate", "-l", "16384", file)
	if got := mode(t, file); got != 0o777 {
		t.Errorf("after fallocate the mode is %o", got)
	}
	if _, err := exec.LookPath("setfacl"); err != nil {
		return
	}
	for gid, want := range map[uint32]uint32{1000: 0o2777, 1001: 0o777} {
		no(t, syscall.Chmod(file, 0o2755))
		as(t, 1000, gid, "setfacl", "-m", "u::rwx,g::rwx,o::rwx", file)
		if got := mode(t, file); got != want {
			t.Errorf("after an ACL by one of group %d the mode is %o, want %o", gid, got, want)
		}
	}
}

// Who opens a file with O_NOATIME leaves no trace.
func TestNoAtime(t *testing.T) {
	_, m := mounted(t)
	file := m.Dir() + "/x"
	no(t, os.WriteFile(file, []byte("text"), 0o600))
	for flag, traced := range map[int]bool{syscall.O_NOATIME: false, 0: true} {
		no(t, os.Chtimes(file, time.Unix(1000, 0), time.Unix(2000, 0)))
		f, err := os.OpenFile(file, os.O_RDONLY|flag, 0)
		no(t, err)
		no(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
		_, err = f.Read(make([]byte, 4))
		no(t, err)
		var st unix.Stat_t
		no(t, unix.Fstat(int(f.Fd()), &st))
		no(t, f.Close())
		if (st.Atim.Sec != 1000) != traced {
			t.Errorf("read with flag %o: the time of access is %d", flag, st.Atim.Sec)
		}
	}
}

// A handle of a file (as of NFS) ends with the file.
func TestHandleOfRemoved(t *testing.T) {
	_, m := mounted(t)
	file := m.Dir() + "/x"
	no(t, os.WriteFile(file, nil, 0o600))
	h, _, err := unix.NameToHandleAt(unix.AT_FDCWD, file, 0)
	no(t, err)
	dir, err := os.Open(m.Dir())
	no(t, err)
	defer dir.Close()
	fd, err := unix.OpenByHandleAt(int(dir.Fd()), h, unix.O_RDONLY)
	no(t, err)
	no(t, unix.Close(fd))
	no(t, os.Remove(file))
	eventually(t, func() error { // the kernel keeps the file until we have heard that it was closed
		fd, err := unix.OpenByHandleAt(int(dir.Fd()), h, unix.O_RDONLY)
		if errors.Is(err, unix.ESTALE) {
			return nil
		}
		no(t, err)
		return errors.Join(errors.New("opened a removed file"), unix.Close(fd))
	})
}
