package fuse

import (
	"bytes"
	"errors"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// asyncFile is written with io_submit(2), while two goroutines keep reading it through the page cache.
type asyncFile struct {
	*testing.T
	cached, direct *os.File
	queue          uintptr
	data           []byte // write writes these bytes.
}

func newAsyncFile(t *testing.T, m *Mount, size int) *asyncFile {
	f, name := &asyncFile{T: t}, m.Dir()+"/x"
	if _, _, e := unix.Syscall(unix.SYS_IO_SETUP, 1024, uintptr(unsafe.Pointer(&f.queue)), 0); e != 0 {
		tiertest.NotApplicable(t, "no asynchronous requests here: "+e.Error())
	}
	t.Cleanup(func() { _, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, f.queue, 0, 0) })
	no(t, os.WriteFile(name, make([]byte, size), 0o600))
	open := func(flags int) *os.File {
		file, err := os.OpenFile(name, flags, 0)
		no(t, err)
		t.Cleanup(func() { _ = file.Close() })
		return file
	}
	f.cached, f.direct = open(os.O_RDONLY), open(os.O_RDWR|unix.O_DIRECT)
	var err error
	f.data, err = unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	no(t, err)
	t.Cleanup(func() { _ = unix.Munmap(f.data) })

	var readers sync.WaitGroup
	t.Cleanup(readers.Wait)
	for range 2 {
		readers.Go(func() {
			for buf := make([]byte, size); t.Context().Err() == nil; {
				if _, err := f.cached.ReadAt(buf, 0); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	return f
}

// write fills the file with a byte, by so many requests at once.
func (f *asyncFile) write(fill byte, requests int) {
	copy(f.data, bytes.Repeat([]byte{fill}, len(f.data)))
	size := len(f.data) / requests
	list := make([]*[8]uint64, requests)
	for i := range list { // The fields are data, key, operation 1 (pwrite) with the file, buffer, size and offset.
		list[i] = &[8]uint64{2: 1 | uint64(f.direct.Fd())<<32, 3: uint64(uintptr(unsafe.Pointer(&f.data[i*size]))), 4: uint64(size), 5: uint64(i * size)}
	}
	if n, _, e := unix.Syscall(unix.SYS_IO_SUBMIT, f.queue, uintptr(requests), uintptr(unsafe.Pointer(&list[0]))); int(n) != requests {
		f.Fatalf("submitted %d requests: %v", int(n), e)
	}
	for done := 0; done < requests; {
		var event [4]uint64 // The fields are data, request and two results.
		n, _, e := unix.Syscall6(unix.SYS_IO_GETEVENTS, f.queue, 1, 1, uintptr(unsafe.Pointer(&event)), 0, 0)
		switch {
		case e == unix.EINTR:
		case n != 1 || event[2] != uint64(size):
			f.Fatalf("after %d of %d writes: %d events, result %d, error %d", done, requests, int(n), int64(event[2]), e)
		default:
			done++
		}
	}
	runtime.KeepAlive(list)
}

// onAllKinds is onBothKinds, and also runs the test behind a relay.
func onAllKinds(t *testing.T, test func(*testing.T, *Mount)) {
	onBothKinds(t, test)
	t.Run("relayed", func(t *testing.T) {
		f, _ := mounted(t)
		test(t, far(t, f))
	})
}

// A read through the page cache finds what an asynchronous direct write has written, also if others read meanwhile.
func TestReadAfterAsyncWrite(t *testing.T) {
	tiertest.Standard(t)
	onAllKinds(t, testReadAfterAsyncWrite)
}

func testReadAfterAsyncWrite(t *testing.T, m *Mount) {
	const size = 128 << 10
	f := newAsyncFile(t, m, size)
	for i := range 300 {
		f.write(byte(i), 1)
		for _, from := range []int{size - 4096, 0} { // A kernel that is dropping the file's pages reaches the end last.
			got := make([]byte, size-from)
			_, err := f.cached.ReadAt(got, int64(from))
			no(t, err)
			if !bytes.Equal(got, f.data[from:]) {
				t.Fatalf("write %d: the cache has something older", i)
			}
		}
	}
}

// More direct writes than the kernel sends at a time finish, although they wait for pages that are being read.
func TestManyAsyncWritesBesideReaders(t *testing.T) {
	tiertest.Standard(t)
	onAllKinds(t, func(t *testing.T, m *Mount) {
		const requests = 4 * maxBackground
		f := newAsyncFile(t, m, requests*os.Getpagesize())
		// Only the end of the mount gets io_submit and the readers out of a deadlock.
		watchdog := time.AfterFunc(time.Minute, func() { t.Error("the writes hang", m.Abort()) })
		defer watchdog.Stop()
		for i := range 20 {
			f.write(byte(i), requests)
		}
		eventually(t, func() error {
			got, err := os.ReadFile(f.cached.Name())
			if err == nil && !bytes.Equal(got, f.data) {
				return errors.New("the cache has something older")
			}
			return err
		})
	})
}
