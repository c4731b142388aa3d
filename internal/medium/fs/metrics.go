package fs

import (
	"sync/atomic"
	"time"
)

// op is a kind of a client's operation that is counted.
type op int

const (
	opLookup op = iota
	opAttr
	opSetAttr
	opXattr
	opReadDir
	opMake // links, too
	opRemove
	opRename
	opRead
	opWrite
	opSync
	opCopy
	ops
)

// String returns what the kernel's protocol calls most of them.
func (o op) String() string {
	return [ops]string{"lookup", "getattr", "setattr", "xattr", "readdir", "create", "remove", "rename", "read", "write", "fsync", "copy"}[o]
}

// opCount is what was done of one kind.
type opCount struct{ n, nanos atomic.Int64 }

// did counts an operation that began at a time and ends now.
func (f *FS) did(o op, begun time.Time) {
	f.done[o].n.Add(1)
	f.done[o].nanos.Add(int64(time.Since(begun)))
}

// Done is how many operations of a kind there were since the file system was opened, and
// how long they took together.
type Done struct {
	Op    string
	Count int64
	Took  time.Duration
}

// Done tells what clients did, by kinds in a fixed order. Parts of a copy that are not
// shared count as reads and writes, too.
func (f *FS) Done() []Done {
	out := make([]Done, ops)
	for o := range ops {
		out[o] = Done{o.String(), f.done[o].n.Load(), time.Duration(f.done[o].nanos.Load())}
	}
	return out
}
