//go:build linux

package host

import (
	"math"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These constants come from linux/fs.h and linux/fiemap.h. The directions are those of the generic ioctl
// encoding; where that differs the calls fail, and every file is synced on its own.
const (
	iocFiemap     = 0xc020660b // FS_IOC_FIEMAP
	iocFsgetxattr = 0x801c581f // FS_IOC_FSGETXATTR

	xflagRealtime = 0x1 // FS_XFLAG_REALTIME means that the data is on another device.

	fiemapSync = 0x1 // FIEMAP_FLAG_SYNC writes dirty cached pages out first.

	// Any other flag of an extent (unwritten, shared, delayed, inline, encoded) means
	// that a write to it changes metadata.
	harmlessExtentFlags = 0x1 | 0x1000 // FIEMAP_EXTENT_LAST, FIEMAP_EXTENT_MERGED
)

// maxExtents is how many extents one FIEMAP call asks for.
const maxExtents = 32

// extent is struct fiemap_extent.
type extent struct {
	logical, physical, length uint64
	_                         [2]uint64
	flags                     uint32
	_                         [3]uint32
}

// fiemap is struct fiemap with space for its extents.
type fiemap struct {
	start, length        uint64
	flags, mapped, count uint32
	_                    uint32
	extents              [maxExtents]extent
}

// layout remembers where blocks of a file were on the disk when it was synced.
//
// Checking a file once would not do: while it is open, another program can share its
// blocks (cp --reflink, deduplication), punch holes in it or move it (defragmentation).
// The next write then goes to new blocks, and only a sync of this file records them.
// So each write is checked after it completed.
type layout struct {
	mu     sync.Mutex
	synced []extent // synced holds the extents from just before the last successful Sync that queried them.
	stale  bool     // A write was outside synced, so the next Sync queries the extents again.
	from   int64    // That query begins at this offset.
	query  *fiemap  // query is allocated at first use.
}

// InPlace implements File.
func (f *dirFile) InPlace(off, n int64) bool {
	if f.closed.Load() || !f.direct.Load() {
		return false
	}
	if direct, known := f.reallyDirect(); !direct || !known {
		return false
	}
	l := &f.layout
	l.mu.Lock()
	defer l.mu.Unlock()
	// The kernel may serve a single direct write through the page cache, when it cannot
	// drop pages that another program is reading; fiemapSync sends those to the disk.
	if now := l.extents(f.fd, off, n, fiemapSync); sameBlocks(l.synced, now, uint64(off), uint64(off+n)) {
		return true
	}
	l.stale, l.from = true, off
	return false
}

// reallyDirect asks the kernel whether O_DIRECT transfers of this file go straight to
// a block device. ext4 accepts the flag and buffers all the same with fscrypt and
// data=journal. Kernels before 6.1 and many file systems do not say.
func (f *dirFile) reallyDirect() (direct, known bool) {
	var st unix.Statx_t
	empty := [1]byte{} // unix.Statx would allocate the path.
	_, _, errno := unix.Syscall6(unix.SYS_STATX, uintptr(f.fd), uintptr(unsafe.Pointer(&empty)),
		unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, uintptr(unsafe.Pointer(&st)), 0)
	if errno != 0 || st.Mask&unix.STATX_DIOALIGN == 0 {
		return false, false
	}
	return st.Dio_offset_align != 0, st.Attributes&unix.STATX_ATTR_DAX == 0
}

// onMainDevice reports whether the file's data are on its file system's main device.
func (f *dirFile) onMainDevice() bool {
	var attr struct { // struct fsxattr
		xflags uint32
		_      [6]uint32
	}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(f.fd), iocFsgetxattr, uintptr(unsafe.Pointer(&attr)))
	return errno == 0 && attr.xflags&xflagRealtime == 0
}

// beforeSync returns the extents that the coming sync makes durable, if InPlace asked
// for them.
func (f *dirFile) beforeSync() (list []extent, wanted bool) {
	l := &f.layout
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.stale {
		return nil, false
	}
	l.stale = false
	if f.onMainDevice() {
		list = append(list, l.extents(f.fd, l.from, math.MaxInt64-l.from, 0)...)
	}
	return list, true
}

func (l *layout) setSynced(list []extent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.synced = list
}

// extents returns the first extents of a range, none after an error. They are valid
// until the next call. l.mu is held.
func (l *layout) extents(fd int, off, n int64, flags uint32) []extent {
	if l.query == nil {
		l.query = new(fiemap)
	}
	q := l.query
	q.start, q.length, q.flags, q.mapped, q.count = uint64(off), uint64(n), flags, 0, maxExtents
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), iocFiemap, uintptr(unsafe.Pointer(q))); errno != 0 {
		return nil
	}
	return q.extents[:q.mapped]
}

// sameBlocks reports whether two ascending lists of extents put every byte of
// [from, to) in the same plain, written place.
func sameBlocks(a, b []extent, from, to uint64) bool {
	for from < to {
		x, y := extentAt(a, from), extentAt(b, from)
		if x == nil || y == nil || x.physical-x.logical != y.physical-y.logical {
			return false
		}
		from = min(x.logical+x.length, y.logical+y.length)
	}
	return true
}

// extentAt returns the plain, written extent that holds a byte, nil if there is none.
func extentAt(list []extent, off uint64) *extent {
	for i := range list {
		if e := &list[i]; off >= e.logical && off-e.logical < e.length && e.flags&^harmlessExtentFlags == 0 {
			return e
		}
	}
	return nil
}
