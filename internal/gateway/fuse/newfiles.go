package fuse

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// A kernel asks for the attributes of a file that it has just created, and for its capabilities before the first write
// and before a chown. The relay answers these itself, under a read lease that comes with the answer to CREATE. The
// kernel cannot have that lease, because it does not order that answer against notices. A revocation that overtakes the
// answer finds no inode in the kernel, and is repeated.

// maxNewFiles is how many files a relay remembers.
const maxNewFiles = 16

// newFile is a file that has no extended attributes.
type newFile struct {
	node  uint64
	until time.Time // The lease ends then.
	attr  gofuse.Attr
	sent  uint64 // attr is current while newFiles.sent has this value.
}

// newFiles are the last files that a relay's kernel has created.
type newFiles struct {
	mu    sync.Mutex
	files []newFile
	sent  uint64 // sent counts the requests that have gone to the server.
}

// created takes the lease out of an answer to CREATE, if that has one.
func (n *newFiles) created(answer []byte) {
	for p := range entriesOf(opCreate, answer) {
		e := (*gofuse.EntryOut)(unsafe.Pointer(&p[0]))
		timeout := e.AttrTimeout()
		if timeout == 0 {
			return
		}
		e.SetAttrTimeout(0)
		n.mu.Lock()
		if len(n.files) == maxNewFiles {
			n.files = slices.Delete(n.files, 0, 1)
		}
		n.files = append(n.files, newFile{e.NodeId, time.Now().Add(timeout), e.Attr, n.sent})
		n.mu.Unlock()
	}
}

// asked notes a request that goes to the server.
func (n *newFiles) asked(p []byte) {
	if opcode(p) == opSetXattr {
		n.drop(nodeID(p))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sent++
}

// revoke ends the lease that a notice names, if the relay has it.
func (n *newFiles) revoke(notice []byte) {
	if isAttrNotice(notice) {
		n.drop(binary.NativeEndian.Uint64(notice[replyHeader:]))
	}
}

// drop forgets a file.
func (n *newFiles) drop(node uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.files = slices.DeleteFunc(n.files, func(f newFile) bool { return f.node == node })
}

// answer returns the answer to a request, if a lease covers it. The kernel may not cache that answer.
func (n *newFiles) answer(p []byte) (errno unix.Errno, body []byte, ok bool) {
	op := opcode(p)
	if op != opGetAttr && op != opGetXattr {
		return 0, nil, false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	i := slices.IndexFunc(n.files, func(f newFile) bool { return f.node == nodeID(p) && time.Now().Before(f.until) })
	switch {
	case i < 0:
	case op == opGetXattr && bytes.Equal(p[unsafe.Sizeof(gofuse.GetXAttrIn{}):], []byte("security.capability\x00")):
		return unix.ENODATA, nil, true
	case op == opGetAttr && n.files[i].sent == n.sent:
		out := &gofuse.AttrOut{Attr: n.files[i].attr}
		return 0, unsafe.Slice((*byte)(unsafe.Pointer(out)), unsafe.Sizeof(*out)), true
	}
	return 0, nil, false
}
