package fuse

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// VersionsDir is the directory in the root of a mount that shows the versions. It is
// not listed, so that nobody copies or removes the past by mistake.
const VersionsDir = ".versions"

// Versions give a mount the past of its file system.
type Versions struct {
	// List returns their names.
	List func() []string
	// Find returns the number of the version that a name means now. It is to be quick.
	Find func(name string) (uint64, error)
	// Times returns when each version was taken, by its number. It may be nil.
	Times func() map[uint64]time.Time
	// Open opens a version; leave tells that it is not needed any more.
	Open func(ctx context.Context, number uint64) (f *fs.FS, leave func(), err error)
}

// A node id is the inode's number, and from slotShift on who has it: 0 is the file
// system as it is now, hallSlot the directory of versions, others are versions.
const (
	slotShift = 48
	hallSlot  = 1
	hallID    = hallSlot << slotShift
	slotsMost = 1<<(64-slotShift) - 1
)

const (
	// openMost is how many versions a mount has open, unless requests run in more.
	openMost = 4
	// tidyEvery is how often those are closed that were not used since the last time.
	tidyEvery = 15 * time.Second
)

// past is the versions that someone looks into.
type past struct {
	Versions
	read  atomic.Bool // the directory was read: the kernel keeps what it says
	mu    sync.Mutex
	slots map[uint64]*slot
	names map[label]*slot
	open  []*slot // the one that was used last is the last
}

// label is a version under one of its names: the kernel wants a directory to have only one.
type label struct {
	name   string
	number uint64
}

// slot is a version of which the kernel knows. As nothing changes there, it may be closed and
// opened again unnoticed.
type slot struct {
	label
	no    uint64
	known atomic.Int64 // nodes that the kernel was told and has not forgotten
	users atomic.Int64 // requests that run

	// Guarded by past.mu.
	raw   *raw // nil while it is closed
	leave func()
	idle  bool
}

func newPast(v Versions) *past {
	return &past{Versions: v, slots: map[uint64]*slot{}, names: map[label]*slot{}}
}

// of returns who has a node, and takes that out of its id; done is to be called after the request.
// A node that nobody has, or whose version is gone, becomes 0, which no inode is.
func (r *raw) of(id *uint64) *raw {
	no := *id >> slotShift
	if no == 0 || r.past == nil {
		return r
	}
	*id &= 1<<slotShift - 1
	r.past.mu.Lock()
	defer r.past.mu.Unlock()
	if s := r.past.slots[no]; s != nil {
		v, err := r.use(s)
		if err == nil {
			return v
		}
		r.notices.log.Debug("version not opened again", "ver", s.number, "err", err)
	}
	*id = 0
	return r
}

// done ends a request that has called of.
func (r *raw) done() {
	if r.slot != nil {
		r.slot.users.Add(-1)
	}
}

// version is of for the root of the version that a name means now.
func (r *raw) version(name string) (*raw, error) {
	p := r.past
	if p == nil { // The kernel knows the directory from before a demotion.
		return nil, fs.ErrStale
	}
	number, err := p.Find(name)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.names[label{name, number}]
	if s == nil {
		s = &slot{label: label{name, number}, no: hallSlot + 1}
		for p.slots[s.no] != nil {
			s.no++
		}
		if s.no > slotsMost {
			return nil, atoll.ErrBusy
		}
		p.slots[s.no], p.names[s.label] = s, s
	}
	return r.use(s)
}

// use begins a request in a version, and opens that if need be; past.mu is held.
func (r *raw) use(s *slot) (*raw, error) {
	p := r.past
	if s.name == "" { // see restoreLost
		return nil, fs.ErrStale
	}
	if s.raw != nil && s.raw.f.Err() != nil {
		p.close(func(o *slot) bool { return o == s })
	}
	if s.raw == nil {
		p.close(func(*slot) bool { return len(p.open) >= openMost })
		f, leave, err := p.Open(r.ctx(), s.number)
		if err != nil {
			return nil, err
		}
		s.leave, s.raw = leave, &raw{
			RawFileSystem: r.RawFileSystem, server: r.server, f: f, c: f.Attach(fs.ClientOptions{MaxLocks: r.maxLocks}), root: r.root,
			base: s.no << slotShift, slot: s, asks: r.asks, notices: r.notices, life: r.life, waits: r.waits, pageSize: r.pageSize,
			nfsExport: r.nfsExport,
		}
	}
	p.open = append(slices.DeleteFunc(p.open, func(o *slot) bool { return o == s }), s)
	s.idle = false
	s.users.Add(1)
	s.raw.now.Store(r.now.Load())
	return s.raw, nil
}

// close closes the versions that are due and in which no request runs, those first that were
// not used for longest; p.mu is held.
func (p *past) close(due func(*slot) bool) {
	for _, s := range slices.Clone(p.open) {
		if s.users.Load() == 0 && due(s) {
			s.raw.c.Close()
			s.leave()
			s.raw, s.leave = nil, nil
			p.open = slices.DeleteFunc(p.open, func(o *slot) bool { return o == s })
		}
	}
}

// tidy closes the versions that were not used since the last call, or all, and frees the slots of
// those that the kernel has forgotten.
func (p *past) tidy(all bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.close(func(s *slot) bool { return all || s.idle })
	for _, s := range p.slots {
		if s.idle = true; s.raw == nil && s.known.Load() == 0 {
			delete(p.slots, s.no)
			delete(p.names, s.label)
		}
	}
}

// savedSlot is a slot in a ticket.
type savedSlot struct {
	No     uint64 `json:"no"`
	Name   string `json:"name"`
	Number uint64 `json:"number"`
	Known  int64  `json:"known"`
}

func (p *past) save() (list []savedSlot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.slots {
		list = append(list, savedSlot{s.no, s.name, s.number, s.known.Load()})
	}
	return list
}

// restore gives the node ids of before a pause their versions again.
func (p *past) restore(list []savedSlot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, saved := range list {
		if saved.No > hallSlot && saved.No <= slotsMost {
			s := &slot{label: label{saved.Name, saved.Number}, no: saved.No}
			s.known.Store(saved.Known)
			p.slots[s.no], p.names[s.label] = s, s
		}
	}
}

// restoreLost keeps the slots of the nodes that a kernel holds after a crash from meaning other
// versions. Which they meant is not known, so these nodes are stale.
func (p *past) restoreLost(holds map[uint64]uint64) {
	known := map[uint64]int64{}
	for node, n := range holds {
		known[node>>slotShift] += int64(n)
	}
	for no, n := range known {
		p.restore([]savedSlot{{No: no, Number: no, Known: n}})
	}
}

// forgotten notes that the kernel has forgotten a node of a version, n times.
func (p *past) forgotten(node, n uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.slots[node>>slotShift]; s != nil {
		s.known.Add(-int64(n))
	}
}

func hallAttr(out *gofuse.Attr) {
	now := uint64(time.Now().Unix())
	*out = gofuse.Attr{Ino: hallID, Mode: syscall.S_IFDIR | 0o555, Nlink: 2, Size: 4096, Blksize: 4096, Atime: now, Mtime: now, Ctime: now}
}

// lookupHall finds the directory of versions.
func lookupHall(out *gofuse.EntryOut) gofuse.Status {
	out.NodeId, out.Generation, out.EntryValid, out.AttrValid = hallID, 1, uint64(immutableTimeout.Seconds()), 1
	hallAttr(&out.Attr)
	return gofuse.OK
}

// lookupVersion finds a version in it. A name may come to mean another one, so the kernel
// asks each time.
func (r *raw) lookupVersion(name string, out *gofuse.EntryOut) gofuse.Status {
	v, err := r.version(name)
	if err != nil {
		if fs.Errno(err) == syscall.EINVAL { // no version could be called so
			return gofuse.ENOENT
		}
		return status(err)
	}
	defer v.done()
	a, err := v.c.Walk(v.root, "")
	if err == fs.ErrStale { // the directory that is mounted was not there yet
		return gofuse.ENOENT
	}
	if err != nil {
		return status(err)
	}
	v.entry(&a, out)
	out.EntryValid = 0
	return gofuse.OK
}

// readHall lists the versions.
func (r *raw) readHall(offset uint64, add func(gofuse.DirEntry) bool) gofuse.Status {
	if r.past == nil { // The kernel knows the directory from before a demotion.
		return gofuse.Status(syscall.ESTALE)
	}
	r.past.read.Store(true)
	names := append([]string{".", ".."}, r.past.List()...)
	for i := int(min(offset, uint64(len(names)))); i < len(names); i++ {
		if !add(gofuse.DirEntry{Name: names[i], Mode: syscall.S_IFDIR, Off: uint64(i) + 1}) {
			break
		}
	}
	return gofuse.OK
}
