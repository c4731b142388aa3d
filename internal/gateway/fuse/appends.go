package fuse

import (
	"slices"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// An append has two ideas of where its file ends. The kernel sends it with the end that it knew, and the primary
// writes it at the true end, which another client may have moved. The file is right in any case. This file keeps two
// copies of the bytes from staying at the kernel's offset: the kernel's page cache, and the journal of unsynced writes
// that a mount replays after a failover. How it does so depends on the state of the mount:
//
//	the mount                        the wrong copy is in   the cure
//	holds the cache lease, and has   nowhere                raw.write uses the kernel's offset, and never calls append
//	never had another client
//	holds the cache lease            the page cache         appendUnderLease invalidates the pages afterwards
//	                                 the journal            it turns all replay off beforehand, until the next checkpoint
//	has no cache lease (raw.asks)    the page cache         bypassesCache opens the file for direct I/O beside other mounts
//	                                 the journal            appendWithoutLease excludes the file from replay afterwards
//
// For example, the mounts A and B share a log of 100 bytes:
//
//  1. A program on A opens the log with O_APPEND. There is another mount, so the file bypasses the cache.
//  2. B appends 20 bytes. The kernel of A does not know.
//  3. The program appends 10 bytes, which the kernel sends with the offset 100. The primary writes them at 120.
//  4. The size is 130 and not 110, so A's journal has them in the wrong place. A excludes the file from replay, which
//     makes the write durable before it is answered.
//  5. A also notes the file as a shared log. From now on its readers on A bypass the cache too, because a writer that
//     opened it before B was mounted still fills the cache at wrong offsets.

// directFile marks the number of a file that bypasses the kernel's cache.
const directFile = 1 << 62

// bypassesCache reports whether a node is to be opened for direct I/O, given the flags of open(2).
func (r *raw) bypassesCache(node uint64, flags uint32) bool {
	access := flags & syscall.O_ACCMODE
	switch {
	case r.pages == nil, access != syscall.O_WRONLY && !r.directMaps: // The kernel would refuse to map the file.
		return false
	case access == syscall.O_RDONLY:
		return r.pages.sharedLogs.get(node)
	}
	return flags&(syscall.O_APPEND|syscall.O_DIRECT) == syscall.O_APPEND && r.c.HasOtherMounts()
}

// writesDirectly reports whether a write comes from a program that bypasses the cache without having asked for it.
func writesDirectly(in *gofuse.WriteIn) bool {
	return in.Fh&directFile != 0 && in.WriteFlags&gofuse.WRITE_CACHE == 0
}

// appends reports whether a write is meant for the end of its file.
func appends(in *gofuse.WriteIn) bool {
	return in.Flags&(syscall.O_APPEND|syscall.O_DIRECT) == syscall.O_APPEND && in.WriteFlags&gofuse.WRITE_CACHE == 0
}

// mayBePart reports whether the kernel may have split an append after this request.
func (r *raw) mayBePart(in *gofuse.WriteIn) bool {
	size, page := uint64(in.Size), uint64(r.pageSize)
	if writesDirectly(in) { // An unaligned buffer has more pages than fit into a request.
		return size > farWrite-page && size < farWrite
	}
	head := in.Offset % page
	return head > 0 && head+size == page
}

// append writes at the true end of a file.
func (r *raw) append(in *gofuse.WriteIn, data [][]byte) (uint32, gofuse.Status) {
	p := data[0]
	if len(data) > 1 {
		p = slices.Concat(data...)
	}
	if r.asks {
		return r.appendWithoutLease(in, p)
	}
	return r.appendUnderLease(in, p)
}

// appendUnderLease is append for a mount that holds the cache lease.
func (r *raw) appendUnderLease(in *gofuse.WriteIn, p []byte) (uint32, gofuse.Status) {
	ino, off := r.node(in.NodeId), int64(in.Offset)
	if a, err := r.c.Attr(ino); err == nil && a.Size != off {
		if err := r.c.Exclude(ino); err != nil {
			return 0, status(err)
		}
	}
	n, err := r.writeAtEnd(in, p)
	if n == 0 {
		return 0, status(err)
	}
	if size, expected := r.sizeAfter(in, n); !expected {
		r.hint(fs.Change{Ino: ino, Data: true, Off: min(off, size)})
	}
	return uint32(n), gofuse.OK
}

// appendWithoutLease is append for a mount that has no cache lease.
func (r *raw) appendWithoutLease(in *gofuse.WriteIn, p []byte) (uint32, gofuse.Status) {
	n, err := r.writeAtEnd(in, p)
	if n == 0 {
		return 0, status(err)
	}
	if _, expected := r.sizeAfter(in, n); expected {
		return uint32(n), gofuse.OK
	}
	ino := r.node(in.NodeId)
	r.pages.sharedLogs.set(ino, true)
	return uint32(n), status(r.c.Exclude(ino))
}

// writeAtEnd appends p, and returns how much of it the file took. The kernel drops the rest from its cache.
func (r *raw) writeAtEnd(in *gofuse.WriteIn, p []byte) (int, error) {
	at := int64(fs.Append)
	if r.mayBePart(in) {
		at = fs.AppendPart
	}
	n, err := r.once(&in.InHeader).WriteSome(r.ctx(), r.node(in.NodeId), p, at, in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0)
	if err != nil {
		r.refused(in, n)
	}
	return n, err
}

// sizeAfter returns a file's size after an append of n bytes, and whether that is the size that the kernel expects.
func (r *raw) sizeAfter(in *gofuse.WriteIn, n int) (size int64, expected bool) {
	a, err := r.c.Attr(r.node(in.NodeId))
	return a.Size, err == nil && a.Size == int64(in.Offset)+int64(n)
}
