package transfer

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// nextData returns where data begin at or after off, in steps of blocks.
func nextData(f *os.File, off, size int64) int64 {
	at, err := unix.Seek(int(f.Fd()), off, unix.SEEK_DATA)
	if err == unix.ENXIO {
		return size
	}
	if err != nil {
		return off
	}
	return min(max(off, at&^(atoll.BlockSize-1)), size)
}

// hintWriteback lets the kernel begin to write a range. An error shows at the next sync.
func hintWriteback(f *os.File, off, n int64) {
	_ = unix.SyncFileRange(int(f.Fd()), off, n, unix.SYNC_FILE_RANGE_WRITE)
}

// reopenDirect opens a file again, for writes that bypass the page cache.
func reopenDirect(f *os.File) (*os.File, error) {
	return os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), os.O_WRONLY|unix.O_DIRECT, 0)
}
