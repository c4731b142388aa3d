package fuse

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// A kernel looks a name up before it creates it. In a directory that the mount has just made, the relay knows that the
// name is absent: it sees the names that its kernel adds, and another client first revokes its read lease on the
// directory's attributes. That lease comes with the answer to MKDIR, and each answer to a CREATE there renews it.

const (
	// maxNewDirs is how many directories a relay remembers.
	maxNewDirs = 16
	// nameBits is the size of a directory's filter.
	nameBits = 1 << 15
)

// newDir is a directory that only this mount has changed.
type newDir struct {
	node  uint64
	until time.Time           // The lease ends then.
	names [nameBits / 8]uint8 // This filter has a bit set for each name that may exist.
}

func (d *newDir) bit(name []byte) (at *uint8, mask uint8) {
	h := crc32.ChecksumIEEE(name) % nameBits
	return &d.names[h/8], 1 << (h % 8)
}

// newDirs are the last directories that a relay's kernel has made.
type newDirs struct {
	mu   sync.Mutex
	dirs []*newDir
}

// find returns a directory whose lease has not ended, or nil. mu is held.
func (n *newDirs) find(node uint64) *newDir {
	if i := slices.IndexFunc(n.dirs, func(d *newDir) bool { return d.node == node && time.Now().Before(d.until) }); i >= 0 {
		return n.dirs[i]
	}
	return nil
}

// made takes the lease out of an answer to MKDIR, if that has one.
func (n *newDirs) made(answer []byte) {
	for p := range entriesOf(opMkdir, answer) {
		e := (*gofuse.EntryOut)(unsafe.Pointer(&p[0]))
		timeout := e.AttrTimeout()
		if timeout == 0 {
			return
		}
		e.SetAttrTimeout(0)
		n.mu.Lock()
		if len(n.dirs) == maxNewDirs {
			n.dirs = slices.Delete(n.dirs, 0, 1)
		}
		n.dirs = append(n.dirs, &newDir{node: e.NodeId, until: time.Now().Add(timeout)})
		n.mu.Unlock()
	}
}

// createdIn takes the renewal of a directory's lease out of an answer to CREATE.
func (n *newDirs) createdIn(dir uint64, answer []byte) {
	out := createOut(answer)
	if out == nil {
		return
	}
	until := time.Now().Add(out.EntryTimeout())
	out.SetEntryTimeout(0)
	n.mu.Lock()
	defer n.mu.Unlock()
	if d := n.find(dir); d != nil && until.After(d.until) {
		d.until = until
	}
}

// asked notes a request that goes to the server.
func (n *newDirs) asked(p []byte) {
	switch op := opcode(p); op {
	case opCreate, opMkdir, opSymlink, opMknod, opLink:
		n.add(nodeID(p), firstName(p[userRequestSize(op):]))
	case opRename, opRename2:
		_, newName, _ := bytes.Cut(p[userRequestSize(op):], []byte{0})
		n.add(binary.NativeEndian.Uint64(p[requestHeader:]), firstName(newName))
	}
}

func firstName(p []byte) []byte {
	name, _, _ := bytes.Cut(p, []byte{0})
	return name
}

func (n *newDirs) add(dir uint64, name []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if d := n.find(dir); d != nil {
		at, mask := d.bit(name)
		*at |= mask
	}
}

// drop forgets a directory.
func (n *newDirs) drop(node uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dirs = slices.DeleteFunc(n.dirs, func(d *newDir) bool { return d.node == node })
}

// lacks reports whether a request looks up a name that is known to be absent.
func (n *newDirs) lacks(p []byte) bool {
	if opcode(p) != opLookup {
		return false
	}
	name := firstName(p[requestHeader:])
	n.mu.Lock()
	defer n.mu.Unlock()
	d := n.find(nodeID(p))
	if d == nil || len(name) > fs.MaxName || string(name) == "." || string(name) == ".." {
		return false
	}
	at, mask := d.bit(name)
	return *at&mask == 0
}
