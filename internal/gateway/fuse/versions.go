package fuse

import (
	"context"
	"sync"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// VersionsDir is the directory in the root of a mount that shows the versions. It is
// not listed, so that nobody copies or removes the past by mistake.
const VersionsDir = ".versions"

// Version is a version as its directory shows it.
type Version struct {
	Name string
	Time time.Time
}

// Versions give a mount the past of its file system.
type Versions struct {
	List func(ctx context.Context) ([]Version, error)
	// Open opens a version; leave tells that it is not needed any more.
	Open func(ctx context.Context, name string) (f *fs.FS, leave func(), err error)
}

// A node id is the inode's number, and from slotShift on who has it: 0 is the file
// system as it is now, hallSlot the directory of versions, others are versions.
const (
	slotShift = 48
	hallSlot  = 1
	hallID    = hallSlot << slotShift
)

// past is the versions that someone looks into.
type past struct {
	Versions
	read  bool // the directory was read: the kernel keeps what it says
	mu    sync.Mutex
	next  uint64
	slots map[uint64]*raw
	names map[string]*raw
}

func newPast(v Versions) *past {
	return &past{Versions: v, next: hallSlot + 1, slots: map[uint64]*raw{}, names: map[string]*raw{}}
}

// of returns who has a node, and takes that out of its id. A node that nobody has
// becomes 0, which no inode is.
func (r *raw) of(id *uint64) *raw {
	slot := *id >> slotShift
	if slot == 0 || r.past == nil {
		return r
	}
	*id &= 1<<slotShift - 1
	r.past.mu.Lock()
	defer r.past.mu.Unlock()
	if v := r.past.slots[slot]; v != nil {
		return v
	}
	*id = 0
	return r
}

// version returns the file system of a version.
func (r *raw) version(name string) (*raw, error) {
	p := r.past
	p.mu.Lock()
	defer p.mu.Unlock()
	if v := p.names[name]; v != nil {
		v.idle = false
		return v, nil
	}
	f, leave, err := p.Open(r.ctx(), name)
	if err != nil {
		return nil, err
	}
	v := &raw{RawFileSystem: r.RawFileSystem, server: r.server, root: r.root, valid: validity, base: p.next << slotShift, leave: leave, asks: r.asks, notices: r.notices, life: r.life}
	v.now.Store(r.now.Load())
	v.c = f.Attach(fs.ClientOptions{Hold: true})
	p.slots[p.next], p.names[name] = v, v
	p.next++
	return v, nil
}

// tidy closes the versions that the kernel has forgotten since the last call, or all.
func (p *past) tidy(all bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, v := range p.names {
		if all || v.idle && !v.c.Holds() {
			v.c.Close()
			v.leave()
			delete(p.names, name)
			delete(p.slots, v.base>>slotShift)
		}
		v.idle = true
	}
}

// renew gives the versions a new context too.
func (p *past) renew(ctx *context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.names {
		v.now.Store(ctx)
	}
}

func hallAttr(out *gofuse.Attr) {
	now := uint64(time.Now().Unix())
	*out = gofuse.Attr{Ino: hallID, Mode: syscall.S_IFDIR | 0o555, Nlink: 2, Size: 4096, Blksize: 4096, Atime: now, Mtime: now, Ctime: now}
}

// lookupHall finds the directory of versions.
func lookupHall(out *gofuse.EntryOut) gofuse.Status {
	out.NodeId, out.Generation, out.EntryValid, out.AttrValid = hallID, 1, validity, 1
	hallAttr(&out.Attr)
	return gofuse.OK
}

// lookupVersion finds a version in it. A name may come to mean another one.
func (r *raw) lookupVersion(name string, out *gofuse.EntryOut) gofuse.Status {
	v, err := r.version(name)
	if err != nil {
		if fs.Errno(err) == syscall.EINVAL { // no version could be called so
			return gofuse.ENOENT
		}
		return status(err)
	}
	a, err := v.c.Walk(v.root, "")
	if err != nil { // the directory that is mounted was not there yet
		return gofuse.ENOENT
	}
	v.entry(&a, out)
	out.EntryValid = 10
	return gofuse.OK
}

// readHall lists the versions.
func (r *raw) readHall(offset uint64, add func(gofuse.DirEntry) bool) gofuse.Status {
	list, err := r.past.List(r.ctx())
	if err != nil {
		return status(err)
	}
	r.past.mu.Lock()
	r.past.read = true
	r.past.mu.Unlock()
	names := []string{".", ".."}
	for _, v := range list {
		names = append(names, v.Name)
	}
	for i := int(min(offset, uint64(len(names)))); i < len(names); i++ {
		if !add(gofuse.DirEntry{Name: names[i], Mode: syscall.S_IFDIR, Off: uint64(i) + 1}) {
			break
		}
	}
	return gofuse.OK
}

// forget tells whether the kernel is to forget what it read in the directory.
func (p *past) forget() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.read
	p.read = false
	return was
}
