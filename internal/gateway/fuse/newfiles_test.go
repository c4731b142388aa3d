package fuse

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// createAnswer returns an answer to CREATE with a lease of one second.
func createAnswer(node uint64) []byte {
	out := &gofuse.CreateOut{EntryOut: gofuse.EntryOut{NodeId: node, AttrValid: 1}}
	return replyTo(2, 0, unsafe.Slice((*byte)(unsafe.Pointer(out)), unsafe.Sizeof(*out)))
}

func TestNewFilesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var files newFiles
		known := func(node uint64) bool {
			p := message(opGetAttr, 2, 0, 0, 0, 0)
			binary.NativeEndian.PutUint64(p[16:], node)
			_, _, ok := files.answer(p)
			return ok
		}
		for node := range uint64(maxNewFiles + 1) {
			answer := createAnswer(100 + node)
			if files.created(answer); (*gofuse.EntryOut)(unsafe.Pointer(&answer[replyHeader])).AttrTimeout() != 0 {
				t.Fatal("the kernel gets the lease")
			}
		}
		if known(100) || !known(101) {
			t.Errorf("the relay does not remember just the last %d files", maxNewFiles)
		}
		if time.Sleep(time.Second); known(101) {
			t.Error("the relay answers after its lease has expired")
		}
	})
}

func TestNewFileShowsChanges(t *testing.T) {
	const capsName = "security.capability"
	caps := []byte{0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}
	p := newPrimary(t)
	creator, other := p.mountCounted(t, Options{}), p.mount(true, Options{})
	for n, m := range []string{creator.Dir(), other.Dir()} {
		no(t, withFile(numbered(creator.Dir(), n), unix.O_WRONLY|unix.O_CREAT, func(fd int) error {
			var st unix.Stat_t
			err := errors.Join(os.Truncate(numbered(m, n), 5), unix.Fstat(fd, &st))
			if st.Size != 5 {
				t.Errorf("the file has %d bytes after mount %d has made them 5", st.Size, n)
			}
			return err
		}))
		no(t, withFile(numbered(creator.Dir(), 10+n), unix.O_WRONLY|unix.O_CREAT, func(fd int) error {
			no(t, unix.Setxattr(numbered(m, 10+n), capsName, caps, 0))
			got := make([]byte, len(caps))
			if _, err := unix.Fgetxattr(fd, capsName, got); err != nil || !bytes.Equal(got, caps) {
				t.Errorf("the file has the capabilities %x (%v) after mount %d has set them", got, err, n)
			}
			_, err := unix.Write(fd, []byte{1})
			if _, err := unix.Getxattr(numbered(other.Dir(), 10+n), capsName, got); err != unix.ENODATA {
				t.Errorf("a write has left the capabilities that mount %d has set: %v", n, err)
			}
			return err
		}))
	}
}
