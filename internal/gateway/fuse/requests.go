package fuse

import (
	"encoding/binary"
	"iter"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// The journal needs these opcodes, besides those of the relay and of screen.
const (
	opLookup      = 1
	opSetAttr     = 4
	opSymlink     = 6
	opMknod       = 8
	opMkdir       = 9
	opUnlink      = 10
	opRmdir       = 11
	opRename      = 12
	opLink        = 13
	opWrite       = 16
	opFsync       = 20
	opSetXattr    = 21
	opRemoveXattr = 24
	opFsyncDir    = 30
	opCreate      = 35
	opFallocate   = 43
	opRename2     = 45
	opCopyRange   = 47
	opTmpfile     = 51
)

// requestKind says what a request means for a recovery.
type requestKind int

const (
	kindOther      requestKind = iota // The kernel can resend the request.
	kindFinding                       // The answer contains nodes.
	kindForgetting                    // The request releases nodes.
	kindNaming                        // The request changes names, and is replayed unless the index has it.
	// The request changes one inode, and is replayed unless that was synced later. See also repeatSetAttr.
	kindChanging
	kindSyncing      // The request makes earlier ones durable.
	kindLocking      // The request changes locks.
	kindUnrepeatable // The request may forbid the changes that came before it.
)

func kindOf(op uint32, p []byte) requestKind {
	switch op {
	case opLookup, opReadDirPlus:
		return kindFinding
	case opForget, opForgetMany:
		return kindForgetting
	case opSymlink, opMknod, opMkdir, opUnlink, opRmdir, opRename, opRename2, opLink, opCreate, opTmpfile:
		return kindNaming
	case opWrite, opSetAttr, opFallocate, opSetXattr, opRemoveXattr, opCopyRange:
		return kindChanging
	case opFsync, opFsyncDir:
		return kindSyncing
	case opSetLock, opWaitLock, opFlush, opRelease:
		return kindLocking
	case opIoctl:
		if setsFlags(binary.NativeEndian.Uint32(p[unsafe.Offsetof(gofuse.IoctlIn{}.Cmd):])) {
			return kindUnrepeatable
		}
	}
	return kindOther
}

// overwrites reports whether a request changes a file's data at a given offset.
func overwrites(p []byte) bool {
	op := opcode(p)
	writesAtOffset := op == opWrite && !appends((*gofuse.WriteIn)(unsafe.Pointer(&p[0])))
	return op == opFallocate || op == opCopyRange || writesAtOffset
}

// isWriteback reports whether a request writes mapped pages back.
func isWriteback(p []byte) bool {
	isWrite := opcode(p) == opWrite && len(p) >= writeHeaders
	return isWrite && (*gofuse.WriteIn)(unsafe.Pointer(&p[0])).WriteFlags&gofuse.WRITE_CACHE != 0
}

// asUnlock turns a refused request of flock(2) into the unlock that it amounts to, and reports whether it was one.
func asUnlock(p []byte, errno unix.Errno) bool {
	locks, refused := opcode(p) == opSetLock || opcode(p) == opWaitLock, errno == unix.EAGAIN || errno == unix.EINTR
	if !locks || !refused {
		return false
	}
	in := (*gofuse.LkIn)(unsafe.Pointer(&p[0]))
	in.Lk.Typ = unix.F_UNLCK
	return in.LkFlags&gofuse.FUSE_LK_FLOCK != 0
}

func nodeID(p []byte) uint64 { return binary.NativeEndian.Uint64(p[16:]) }

// readSize returns how many bytes a READ asks for, and 0 for any other request.
func readSize(p []byte) int {
	if opcode(p) != opRead || len(p) < int(userRequestSize(opRead)) {
		return 0
	}
	return int(replySize(opRead, p))
}

// changedNode returns the node that a request changes: for most, the one that it is sent to.
func changedNode(p []byte) uint64 {
	if opcode(p) == opCopyRange {
		return binary.NativeEndian.Uint64(p[unsafe.Offsetof(gofuse.CopyFileRangeIn{}.NodeIdOut):])
	}
	return nodeID(p)
}

// returnsNode reports whether a successful answer to a request begins with an entry.
func returnsNode(op uint32) bool {
	switch op {
	case opLookup, opSymlink, opMknod, opMkdir, opLink, opCreate, opTmpfile:
		return true
	}
	return false
}

// nodesOf yields the nodes that the kernel holds once more after a successful answer.
func nodesOf(op uint32, answer []byte) iter.Seq[uint64] {
	const pollNode = ^uint64(0)
	return func(yield func(uint64) bool) {
		for entry := range entriesOf(op, answer) {
			if node := binary.NativeEndian.Uint64(entry); node != 0 && node != pollNode && !yield(node) {
				return
			}
		}
	}
}

// entriesOf yields the bytes of each gofuse.EntryOut in an answer.
func entriesOf(op uint32, answer []byte) iter.Seq[[]byte] {
	const (
		entrySize  = int(unsafe.Sizeof(gofuse.EntryOut{}))
		direntSize = 24 // The fields are inode, offset, name length (4 bytes) and type (4).
	)
	return func(yield func([]byte) bool) {
		if len(answer) < replyHeader || op != opReadDirPlus && !returnsNode(op) {
			return
		}
		for rest := answer[replyHeader:]; len(rest) >= entrySize; {
			if !yield(rest[:entrySize]) {
				return
			}
			if op != opReadDirPlus || len(rest) < entrySize+direntSize {
				return
			}
			name := int(binary.NativeEndian.Uint32(rest[entrySize+16:]))
			rest = rest[min(len(rest), (entrySize+direntSize+name+7)&^7):]
		}
	}
}

// canResend reports whether the kernel of an INIT sends unanswered requests again on demand (Linux 6.9).
func canResend(init []byte) bool { return offers(init, gofuse.CAP_HAS_RESEND) }

// offers reports whether an INIT has a capability beyond the first 32.
func offers(init []byte, capability uint64) bool {
	const flags2 = requestHeader + 16
	return len(init) >= flags2+4 && binary.NativeEndian.Uint32(init[flags2:])&uint32(capability>>32) != 0
}
