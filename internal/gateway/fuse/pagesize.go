package fuse

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// FUSE limits a request to a number of the mounting kernel's pages, and that kernel splits appends at their borders.
// A relay's kernel may have other pages than the primary's, so the relay reports their size as the node of its
// INIT. Kernels leave that field zero.

const (
	nodeAt     = int(unsafe.Offsetof(gofuse.InHeader{}.NodeId))
	maxPagesAt = replyHeader + int(unsafe.Offsetof(gofuse.InitOut{}.MaxPages))
)

// withPageSize returns a copy of an INIT request that reports this machine's page size.
func withPageSize(init []byte) []byte {
	init = slices.Clone(init)
	if len(init) >= requestHeader {
		binary.NativeEndian.PutUint64(init[nodeAt:], uint64(os.Getpagesize()))
	}
	return init
}

// errOldRelay refuses a relay that cannot handle the leases which every mount gets.
var errOldRelay = fmt.Errorf("the mount runs a release before 0.5.0; upgrade the client and mount again: %w", atoll.ErrVersion)

// fromOldRelay reports whether a request is the INIT of a relay before 0.5.0, which reported no page size. Its hello
// would tell as well, but that comes after the mount has succeeded.
func fromOldRelay(p []byte) bool {
	return len(p) >= requestHeader && opcode(p) == opInit && binary.NativeEndian.Uint64(p[nodeAt:]) == 0
}

// pageSizeOf returns the page size that an INIT request reports, or else this machine's.
func pageSizeOf(init []byte) int {
	size := binary.NativeEndian.Uint64(init[nodeAt:])
	if size < 4<<10 || size > farWrite || size&(size-1) != 0 {
		return os.Getpagesize()
	}
	return int(size)
}

// setMaxPages changes the answer to INIT so that a request may have a number of pages.
func setMaxPages(answer []byte, pages int) {
	if len(answer) >= maxPagesAt+2 {
		binary.NativeEndian.PutUint16(answer[maxPagesAt:], uint16(pages))
	}
}
