package fuse

import (
	"encoding/binary"
	"sync"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// unknownFile stands for the files through which a node was locked before a pause. No open file has this number.
const unknownFile = 0

// openFiles answers the opens and closes that neither the primary nor the journal needs. It runs on the kernel's
// machine. A mount with the cache lease has a nil one, since its kernel opens files by itself.
type openFiles struct {
	mu       sync.Mutex
	last     uint64                     // last is the number of the last file that was opened.
	locked   map[uint64]map[uint64]bool // locked maps a node to its open files that have asked for a lock.
	appended recentNodes[bool]          // The primary decides how these nodes are opened; see appends.go.
}

// newOpenFiles returns the files of a mount that is new, with an empty ticket, or resumed.
func newOpenFiles(t *ticket) *openFiles {
	if t.Lease {
		return nil
	}
	f := &openFiles{last: firstFileNumber(), locked: map[uint64]map[uint64]bool{}}
	for _, node := range t.Locked {
		f.noteLock(node, unknownFile)
	}
	for _, p := range t.Waiters {
		f.answer(p)
	}
	return f
}

func (f *openFiles) noteLock(node, file uint64) {
	if f.locked[node] == nil {
		f.locked[node] = map[uint64]bool{}
	}
	f.locked[node][file] = true
}

// answer sees every request of the kernel. It returns the answer, or nil if the primary has to give it.
func (f *openFiles) answer(p []byte) []byte {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	node := nodeID(p)
	switch opcode(p) {
	case opOpen:
		if f.appended.get(node) || (*gofuse.OpenIn)(unsafe.Pointer(&p[0])).Flags&unix.O_APPEND != 0 {
			return nil
		}
		f.last++
		out := &gofuse.OpenOut{Fh: f.last, OpenFlags: gofuse.FOPEN_KEEP_CACHE}
		return replyTo(requestID(p), 0, unsafe.Slice((*byte)(unsafe.Pointer(out)), unsafe.Sizeof(*out)))
	case opWrite:
		if !overwrites(p) {
			f.appended.set(node, true)
		}
	case opSetLock, opWaitLock:
		f.noteLock(node, fileNumber(p))
	case opFlush, opRelease:
		if f.locked[node] == nil {
			return replyTo(requestID(p), 0, nil)
		}
		if opcode(p) == opRelease {
			delete(f.locked[node], fileNumber(p))
		}
		if len(f.locked[node]) == 0 {
			delete(f.locked, node)
		}
	}
	return nil
}

// fileNumber returns the open file of a request that reads, writes, locks or closes.
func fileNumber(p []byte) uint64 { return binary.NativeEndian.Uint64(p[requestHeader:]) }

// maxRecentNodes bounds a recentNodes.
const maxRecentNodes = 1024

// recentNodes is a map that starts over when it is full. It is safe for concurrent use.
type recentNodes[T any] struct {
	mu     sync.Mutex
	values map[uint64]T
}

func (r *recentNodes[T]) get(node uint64) T {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.values[node]
}

func (r *recentNodes[T]) set(node uint64, value T) {
	r.update(node, func(T) T { return value })
}

// update replaces a node's value, which is zero if it has none, and returns the new one. change must not block.
func (r *recentNodes[T]) update(node uint64, change func(T) T) T {
	r.mu.Lock()
	defer r.mu.Unlock()
	value := change(r.values[node])
	if r.values == nil || len(r.values) >= maxRecentNodes {
		r.values = map[uint64]T{}
	}
	r.values[node] = value
	return value
}

func (r *recentNodes[T]) delete(node uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.values, node)
}
