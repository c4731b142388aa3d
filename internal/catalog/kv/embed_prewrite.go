package kv

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// etcd only allocates the files of its log. So each flush that reaches a new block needs a commit of the file system's
// journal, which takes two flushes of the disk instead of one. Meanwhile Raft sends nothing, and no lease is renewed.
// A flush of blocks that were written before needs no such commit.

// logAhead is how much of the log is prewritten at a time.
const logAhead = 1 << 20

// prewriteLog has the next flush of the log in dir also write the blocks that follow its end, unless half of logAhead is
// written already. It only marks their pages as dirty and changes no byte, so it cannot race with etcd's writes.
func prewriteLog(dir string) error {
	names, err := fs.Glob(os.DirFS(dir), "*.wal")
	if err != nil || len(names) == 0 {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, names[len(names)-1]), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	written, err := f.Seek(0, unix.SEEK_HOLE)
	if err != nil {
		return err
	}
	page := make([]byte, os.Getpagesize())
	if written > logAhead/2 {
		if _, err := f.ReadAt(page, written-logAhead/2); err != nil || len(bytes.Trim(page, "\x00")) == 0 {
			return err
		}
	}
	ahead, err := unix.Mmap(int(f.Fd()), written-written%int64(len(page)), logAhead, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	defer unix.Munmap(ahead)
	if err := unix.Madvise(ahead, unix.MADV_RANDOM); err != nil { // Pages that are read ahead would count as written.
		return err
	}
	return unix.Madvise(ahead, unix.MADV_POPULATE_WRITE)
}
