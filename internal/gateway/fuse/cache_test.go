package fuse

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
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

// Who reads through the kernel's cache finds what an asynchronous direct write has
// written, also if others read meanwhile.
func TestReadAfterAsyncWrite(t *testing.T) {
	tiertest.Standard(t)
	onBothKinds(t, testReadAfterAsyncWrite)
}

func testReadAfterAsyncWrite(t *testing.T, m *Mount) {
	const size = 128 << 10
	file := m.Dir() + "/x"
	no(t, os.WriteFile(file, make([]byte, size), 0o600))
	direct, err := os.OpenFile(file, os.O_RDWR|syscall.O_DIRECT, 0)
	no(t, err)
	defer direct.Close()
	var queue uintptr
	if _, _, e := unix.Syscall(unix.SYS_IO_SETUP, 8, uintptr(unsafe.Pointer(&queue)), 0); e != 0 {
		tiertest.NotApplicable(t, "no asynchronous requests here: "+e.Error())
	}
	defer unix.Syscall(unix.SYS_IO_DESTROY, queue, 0, 0)
	buf, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	no(t, err)
	defer unix.Munmap(buf)

	var wg sync.WaitGroup
	defer wg.Wait()
	stop := make(chan struct{})
	defer close(stop)
	for range 2 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					if _, err := os.ReadFile(file); err != nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	for i := range 300 {
		for j := range buf {
			buf[j] = byte(i)
		}
		// Data, key, operation 1 (pwrite) with the file, bytes, their number, offset, and more.
		q := &[8]uint64{2: 1 | uint64(direct.Fd())<<32, 3: uint64(uintptr(unsafe.Pointer(&buf[0]))), 4: size}
		if _, _, e := unix.Syscall(unix.SYS_IO_SUBMIT, queue, 1, uintptr(unsafe.Pointer(&q))); e != 0 {
			t.Fatal(e)
		}
		var event [4]uint64 // data, request, result, another
		for {
			_, _, e := unix.Syscall6(unix.SYS_IO_GETEVENTS, queue, 1, 1, uintptr(unsafe.Pointer(&event)), 0, 0)
			if e == 0 {
				break
			}
			if e != unix.EINTR {
				t.Fatal(e)
			}
		}
		runtime.KeepAlive(q)
		if event[2] != size {
			t.Fatalf("wrote %d", int64(event[2]))
		}
		got, err := os.ReadFile(file)
		no(t, err)
		if !bytes.Equal(got, buf) {
			t.Fatalf("write %d: the cache has something older", i)
		}
	}
}
