package fs

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// node is an inode of the model.
type node struct {
	ino    uint64
	mode   uint32
	nlink  int
	data   []byte
	target string
	kids   map[string]*node
	up     *node
	attrs  map[string]string
	past   [][]byte // what data were since they were durable
}

func (n *node) file() bool { return n.mode&typeMask == modeReg }
func (n *node) dir() bool  { return n.mode&typeMask == modeDir }

// model is a file system beside a tree in memory that must always look the same.
type model struct {
	t    *testing.T
	rng  *rand.Rand
	v    *fstest.Volume
	f    *FS
	c    *Client
	root *node
	log  []string
	most int  // how far files go, as a power of two
	few  bool // names have one of two hashes
	// states are the trees since the last that is durable, if the test has crashes.
	states  []state
	durable bool // the last operation made all before it so
	version past // the last that was made
	skipped int  // directories that were known to be as they were

	faulty   bool // calls may fail
	uncached bool // the index has no cache
}

// past is what directories had below them once, and in which era they had changed last.
type past struct {
	era   uint64
	trees map[uint64]string
	eras  map[uint64]uint64
}

// past looks at all directories as they are.
func (m *model) past() past {
	p := past{m.f.index.totals.era.Load(), map[uint64]string{}, map[uint64]uint64{}}
	var walk func(n *node) string
	walk = func(n *node) string {
		text := n.line("")
		if !n.dir() {
			return text + string(n.data)
		}
		below := ""
		for _, name := range slices.Sorted(maps.Keys(n.kids)) {
			below += name + walk(n.kids[name])
		}
		t, err := m.f.index.tally(n.ino)
		m.same(err, 0)
		p.trees[n.ino], p.eras[n.ino] = below, t.changed
		return text + below
	}
	walk(m.root)
	return p
}

// backup makes a version, or what one would have.
func (m *model) backup() {
	m.note("backup")
	m.same(m.f.Freeze(m.ctx(), func(context.Context) error { m.version = m.past(); return nil }), 0)
	m.synced()
}

// compareEras: what has changed since the last version is marked.
func (m *model) compareEras() {
	m.same(m.f.Sync(m.ctx()), 0)
	m.same(m.f.fold(m.ctx()), 0)
	now, skipped := m.past(), 0
	for dir, was := range m.version.trees {
		is, there := now.trees[dir]
		era := now.eras[dir]
		if !there || era != m.version.eras[dir] || era == now.era || era == m.version.era {
			continue
		}
		if skipped++; is != was {
			m.fatal("directory %d changed since the last version, and is not marked", dir)
		}
	}
	m.skipped += skipped
}

// state is a tree at some time.
type state struct {
	text string
	root *node
}

// keep notes the tree as it is; with durable the ones before cannot come back.
func (m *model) keep(durable bool) {
	if durable {
		m.states = nil
	}
	copies := map[*node]*node{}
	var text []string
	var walk func(n, up *node, path string) *node
	walk = func(n, up *node, path string) *node {
		text = append(text, n.line(path))
		if c := copies[n]; c != nil {
			return c
		}
		c := *n
		copies[n] = &c
		c.up, c.attrs = up, maps.Clone(n.attrs)
		if n.dir() {
			c.kids = map[string]*node{}
		}
		for _, name := range slices.Sorted(maps.Keys(n.kids)) {
			c.kids[name] = walk(n.kids[name], &c, path+"/"+name)
		}
		return &c
	}
	root := walk(m.root, nil, "")
	m.states = append(m.states, state{strings.Join(text, "\n"), root})
}

// line says what a crash must keep of an inode.
func (n *node) line(path string) string {
	links := n.nlink
	if n.dir() {
		links = 0
	}
	return fmt.Sprintf("%s %d %o %d %s %v", path, n.ino, n.mode, links, n.target, n.attrs)
}

func (m *model) ctx() context.Context { return context.Background() }

func (m *model) note(format string, args ...any) {
	m.log = append(m.log, fmt.Sprintf(format, args...))
	if len(m.log) > 60 {
		m.log = m.log[1:]
	}
}

func (m *model) fatal(format string, args ...any) {
	m.t.Helper()
	m.t.Fatalf(strings.Join(m.log, "\n")+"\n"+format, args...)
}

// all lists the nodes of the tree.
func (m *model) all(want func(*node) bool) (list []*node) {
	var walk func(n *node)
	seen := map[*node]bool{}
	walk = func(n *node) {
		if !seen[n] && want(n) {
			list = append(list, n)
		}
		seen[n] = true
		for _, name := range slices.Sorted(maps.Keys(n.kids)) {
			walk(n.kids[name])
		}
	}
	walk(m.root)
	return list
}

func (m *model) someDir() *node {
	list := m.all((*node).dir)
	return list[m.rng.IntN(len(list))]
}

// someFile returns a regular file, nil if there is none.
func (m *model) someFile() *node {
	list := m.all((*node).file)
	if len(list) == 0 {
		return nil
	}
	return list[m.rng.IntN(len(list))]
}

func (m *model) name() string { return fmt.Sprintf("n%d", m.rng.IntN(9)) }

// same fails unless an operation ended as the model says.
func (m *model) same(err error, want syscall.Errno) bool {
	m.t.Helper()
	if got := Errno(err); got != want {
		m.tolerate(got, want)
		m.fatal("%s: %v (%v), want %v", m.log[len(m.log)-1], got, err, want)
	}
	return want == 0
}

func (m *model) make() {
	d, name := m.someDir(), m.name()
	mode := []uint32{modeReg | 0o644, modeReg | 0o600, modeDir | 0o755, modeLink | 0o777}[m.rng.IntN(4)]
	want := syscall.Errno(0)
	if d.kids[name] != nil {
		want = syscall.EEXIST
	}
	n := &node{mode: mode, nlink: 1, up: d, attrs: map[string]string{}}
	if n.dir() {
		n.kids = map[string]*node{}
	} else if mode&typeMask == modeLink {
		n.target = "to/" + name
	}
	m.note("make %d/%s %o", d.ino, name, mode)
	a, err := m.c.Make(d.ino, name, Make{Mode: mode, Target: n.target})
	if m.same(err, want) {
		n.ino = a.Ino
		d.kids[name] = n
	}
}

func (m *model) link() {
	n, d, name := m.someFile(), m.someDir(), m.name()
	if n == nil {
		return
	}
	want := syscall.Errno(0)
	if d.kids[name] != nil {
		want = syscall.EEXIST
	}
	m.note("link %d as %d/%s", n.ino, d.ino, name)
	_, err := m.c.Link(n.ino, d.ino, name)
	if m.same(err, want) {
		d.kids[name] = n
		n.nlink++
	}
}

func (m *model) remove() {
	d, name := m.someDir(), m.name()
	n, rmdir := d.kids[name], m.rng.IntN(2) == 0
	want := syscall.Errno(0)
	switch {
	case n == nil:
		want = syscall.ENOENT
	case rmdir && !n.dir():
		want = syscall.ENOTDIR
	case !rmdir && n.dir():
		want = syscall.EISDIR
	case len(n.kids) > 0:
		want = syscall.ENOTEMPTY
	}
	m.note("remove %d/%s, dir %v", d.ino, name, rmdir)
	op := m.c.Unlink
	if rmdir {
		op = m.c.Rmdir
	}
	if m.same(op(d.ino, name), want) {
		delete(d.kids, name)
		n.nlink--
	}
}

func within(n, of *node) bool {
	for ; n != nil; n = n.up {
		if n == of {
			return true
		}
	}
	return false
}

func (m *model) rename() {
	d, name, e, newName := m.someDir(), m.name(), m.someDir(), m.name()
	flags := []uint32{0, 0, RenameNoReplace, RenameExchange}[m.rng.IntN(4)]
	n, v := d.kids[name], e.kids[newName]
	want := syscall.Errno(0)
	switch {
	case n == nil:
		want = syscall.ENOENT
	case n.dir() && within(e, n):
		want = syscall.EINVAL
	case v != nil && v.dir() && within(d, v) && flags == RenameExchange:
		want = syscall.EINVAL
	case v != nil && v.dir() && d != e && within(d, v):
		want = syscall.ENOTEMPTY
	case v == nil && flags == RenameExchange:
		want = syscall.ENOENT
	case v == nil || flags == RenameExchange:
	case flags == RenameNoReplace:
		want = syscall.EEXIST
	case v == n:
	case n.dir() && !v.dir():
		want = syscall.ENOTDIR
	case !n.dir() && v.dir():
		want = syscall.EISDIR
	case len(v.kids) > 0:
		want = syscall.ENOTEMPTY
	}
	m.note("rename %d/%s to %d/%s, flags %d", d.ino, name, e.ino, newName, flags)
	if !m.same(m.c.Rename(d.ino, name, e.ino, newName, flags), want) || n == v {
		return
	}
	if flags == RenameExchange {
		d.kids[name], v.up = v, d
	} else {
		delete(d.kids, name)
		if v != nil {
			v.nlink--
		}
	}
	e.kids[newName], n.up = n, e
}

// spot draws a range in a file: small or large, at edges of pages or not.
func (m *model) spot() (off, n int64) {
	most := int64(1) << (6 + m.rng.IntN(m.most-6))
	off, n = m.rng.Int64N(most), 1+m.rng.Int64N(max(most/4, 1))
	if m.rng.IntN(3) == 0 {
		off, n = off/pageSize*pageSize, (n+pageSize-1)/pageSize*pageSize
	}
	return off, min(n, 300<<10)
}

func (n *node) grow(size int64) {
	if more := size - int64(len(n.data)); more > 0 {
		n.data = append(n.data, make([]byte, more)...)
	}
}

func (m *model) write() {
	n := m.someFile()
	if n == nil {
		return
	}
	off, size := m.spot()
	p := make([]byte, size)
	for i := range p {
		p[i] = byte(m.rng.Uint32()) | 1
	}
	m.note("write %d: %d bytes at %d", n.ino, size, off)
	if m.rng.IntN(8) == 0 {
		off = int64(len(n.data))
		m.same(m.c.Write(m.ctx(), n.ino, p, Append, false), 0)
	} else {
		m.same(m.c.Write(m.ctx(), n.ino, p, off, false), 0)
	}
	n.grow(off + size)
	copy(n.data[off:], p)
}

func (m *model) truncate() {
	n := m.someFile()
	if n == nil {
		return
	}
	size, _ := m.spot()
	if m.rng.IntN(2) == 0 && len(n.data) > 0 {
		size = m.rng.Int64N(int64(len(n.data)))
	}
	m.note("truncate %d: %d to %d", n.ino, len(n.data), size)
	a, err := m.c.SetAttr(m.ctx(), n.ino, Set{Fields: SetSize, Size: size})
	if m.same(err, 0) && a.Size != size {
		m.fatal("truncated %d to %d, got %d", n.ino, size, a.Size)
	}
	n.grow(size)
	n.data = n.data[:size:size]
}

func (m *model) allocate() {
	n := m.someFile()
	if n == nil {
		return
	}
	off, size := m.spot()
	mode := []uint32{0, KeepSize, PunchHole | KeepSize, ZeroRange, ZeroRange | KeepSize}[m.rng.IntN(5)]
	m.note("allocate %d: mode %d, %d bytes at %d of %d", n.ino, mode, size, off, len(n.data))
	m.same(m.c.Allocate(m.ctx(), n.ino, mode, off, size), 0)
	if end := min(off+size, int64(len(n.data))); mode&(PunchHole|ZeroRange) != 0 && end > off {
		clear(n.data[off:end])
	}
	if mode&KeepSize == 0 {
		n.grow(off + size)
	}
}

func (m *model) copy() {
	n, o := m.someFile(), m.someFile()
	if n == nil {
		return
	}
	off, size := m.spot()
	dst, _ := m.spot()
	switch m.rng.IntN(4) {
	case 0: // all of it, as cp does
		off, dst, size = 0, 0, int64(len(n.data))+1
	case 1, 2: // so that pages are shared
		dst = dst/pageSize*pageSize + off%pageSize
	}
	if n == o && off < dst+size && dst < off+size {
		return
	}
	have := max(min(int64(len(n.data))-off, size), 0)
	m.note("copy %d bytes at %d of %d to %d of %d", size, off, n.ino, dst, o.ino)
	k, err := m.c.Copy(m.ctx(), n.ino, off, o.ino, dst, size)
	if m.same(err, 0) && k != have {
		m.fatal("copied %d bytes, want %d", k, have)
	}
	if have > 0 {
		o.grow(dst + have)
		copy(o.data[dst:], n.data[off:off+have])
	}
}

func (m *model) attr() {
	n, name := m.someFile(), m.name()
	if n == nil {
		return
	}
	_, there := n.attrs[name]
	m.note("attribute %s of %d", name, n.ino)
	if m.rng.IntN(3) == 0 {
		want := syscall.Errno(0)
		if !there {
			want = syscall.ENODATA
		}
		if m.same(m.c.RemoveXattr(n.ino, name), want) {
			delete(n.attrs, name)
		}
		return
	}
	v := fmt.Sprint(m.rng.Uint64())
	if m.same(m.c.SetXattr(n.ino, name, []byte(v), 0), 0) {
		n.attrs[name] = v
	}
}

func (m *model) sync() {
	n := m.someFile()
	if n == nil || m.rng.IntN(4) == 0 {
		m.note("sync")
		m.same(m.f.Sync(m.ctx()), 0)
		m.synced()
		return
	}
	m.note("fsync %d", n.ino)
	m.same(m.c.Fsync(m.ctx(), n.ino), 0)
	n.past = [][]byte{slices.Clone(n.data)}
	m.durable = true
}

// read compares a part of a file.
func (m *model) read() {
	n := m.someFile()
	if n == nil {
		return
	}
	off, size := m.spot()
	m.note("read %d: %d bytes at %d", n.ino, size, off)
	m.compareData(n, off, size)
}

func (m *model) compareData(n *node, off, size int64) {
	m.t.Helper()
	p := make([]byte, size)
	k, err := m.c.Read(m.ctx(), n.ino, p, off)
	m.same(err, 0)
	want := n.data[min(off, int64(len(n.data))):min(off+size, int64(len(n.data)))]
	if k != len(want) {
		m.fatal("read %d bytes at %d of file %d of %d: got %d", size, off, n.ino, len(n.data), k)
	}
	if !bytes.Equal(p[:k], want) {
		i := 0
		for p[i] == want[i] {
			i++
		}
		m.fatal("file %d differs at %d: %d, want %d", n.ino, off+int64(i), p[i], want[i])
	}
}

// compare looks at everything.
func (m *model) compare() {
	m.t.Helper()
	m.note("compare")
	m.compareUsage()
	m.compareEras()
	m.compareTree()
}

// compareTree reads all names, attributes and data.
func (m *model) compareTree() {
	m.t.Helper()
	for _, n := range m.all(func(*node) bool { return true }) {
		a, err := m.c.Attr(n.ino)
		m.same(err, 0)
		if a.Mode != n.mode || !n.dir() && int(a.Nlink) != n.nlink {
			m.fatal("inode %d has mode %o and %d links, want %o and %d", n.ino, a.Mode, a.Nlink, n.mode, n.nlink)
		}
		names, err := m.c.ListXattr(n.ino)
		m.same(err, 0)
		if !slices.Equal(names, slices.Sorted(maps.Keys(n.attrs))) {
			m.fatal("inode %d has attributes %v, want %v", n.ino, names, n.attrs)
		}
		switch n.mode & typeMask {
		case modeReg:
			if a.Size != int64(len(n.data)) {
				m.fatal("file %d has %d bytes, want %d", n.ino, a.Size, len(n.data))
			}
			m.compareData(n, 0, a.Size+10)
			m.compareHoles(n)
		case modeLink:
			if s, err := m.c.Readlink(n.ino); m.same(err, 0) && s != n.target {
				m.fatal("link %d goes to %q (%v), want %q", n.ino, s, err, n.target)
			}
		case modeDir:
			m.compareDir(n)
		}
	}
}

// compareUsage: the root has all that there is below it, and other directories that but for
// files with several names.
func (m *model) compareUsage() {
	all := m.all(func(*node) bool { return true })
	want := map[*node]Usage{}
	for _, d := range m.all((*node).dir) {
		for _, n := range d.kids {
			for at := d; at != m.root && (n.dir() || n.nlink == 1); at = at.up {
				want[at] = n.addTo(want[at])
			}
		}
	}
	for _, n := range all[1:] {
		want[m.root] = n.addTo(want[m.root])
	}
	for _, d := range m.all((*node).dir) {
		got, err := m.c.Usage(m.ctx(), d.ino)
		m.same(err, 0)
		if got.Bytes = 0; got != want[d] {
			m.fatal("below directory %d there are %+v, want %+v", d.ino, got, want[d])
		}
	}
}

func (n *node) addTo(u Usage) Usage {
	if n.dir() {
		u.Dirs++
		return u
	}
	u.Files++
	u.Size += int64(len(n.data))
	return u
}

// compareHoles: outside of what Seek calls data all bytes are zero.
func (m *model) compareHoles(n *node) {
	for off := int64(0); off < int64(len(n.data)); {
		data, err := m.c.Seek(n.ino, off, false)
		if err == ErrNoData {
			data = int64(len(n.data))
		} else {
			m.same(err, 0)
		}
		if hole := n.data[off:data]; len(bytes.Trim(hole, "\x00")) > 0 {
			m.fatal("file %d has a hole from %d to %d, and data in it", n.ino, off, data)
		}
		if data == int64(len(n.data)) {
			return
		}
		off, err = m.c.Seek(n.ino, data, true)
		m.same(err, 0)
	}
}

func (m *model) compareDir(n *node) {
	var names []string
	cookie := uint64(0)
	for more := true; more; { // a few at a time
		left := 3
		more = false
		m.same(m.c.ReadDirAttr(n.ino, cookie, func(e *Entry, a *Attr) bool {
			if left--; left < 0 {
				more = true
				return false
			}
			cookie = e.Cookie
			if a == nil {
				return true
			}
			k := n.kids[e.Name]
			if k == nil || k.ino != e.Ino || k.mode != a.Mode {
				m.fatal("%s in directory %d is inode %d, want %+v", e.Name, n.ino, e.Ino, k)
			}
			names = append(names, e.Name)
			return true
		}), 0)
	}
	slices.Sort(names)
	if !slices.Equal(names, slices.Sorted(maps.Keys(n.kids))) {
		m.fatal("directory %d has %v, want %v", n.ino, names, slices.Sorted(maps.Keys(n.kids)))
	}
}

func (m *model) step() {
	ops := []func(){
		m.make, m.make, m.make, m.link, m.remove, m.remove, m.rename, m.rename, m.write, m.write, m.write, m.write,
		m.truncate, m.allocate, m.copy, m.attr, m.read, m.read, m.sync, m.backup,
	}
	m.durable = false
	ops[m.rng.IntN(len(ops))]()
	if m.states != nil {
		for _, n := range m.all((*node).file) {
			if k := len(n.past); k == 0 || !bytes.Equal(n.past[k-1], n.data) {
				n.past = append(n.past, slices.Clone(n.data))
			}
		}
		m.keep(m.durable)
	}
	switch n := m.rng.IntN(100); {
	case n < 10:
		time.Sleep(time.Duration(m.rng.IntN(1000)) * time.Millisecond)
	case n == 10 && m.states != nil:
		m.note("rest")
		time.Sleep(3 * time.Second)
		if !m.faulty {
			m.synced()
			m.keep(true)
		}
	}
}

// synced notes that all files are durable as they are.
func (m *model) synced() {
	for _, n := range m.all((*node).file) {
		n.past = [][]byte{slices.Clone(n.data)}
	}
	m.durable = true
}

func (m *model) open() {
	var err error
	memory := NewMemory(384 << 20)
	if m.uncached {
		memory.Close()
		memory.index = pebblefs.NewMemory(budget.NewCacheShare(budget.FileIndex, 0), budget.NewShare(budget.Memtables, 144<<20))
	}
	defer memory.Close()
	memory.dirty, memory.inodes = budget.NewShare(budget.WriteCache, 4<<20), budget.NewCacheShare(budget.Inodes, 10*inodeBytes)
	m.f, err = Open(m.ctx(), m.v.Volume, Options{Memory: memory, InlineBytes: int64(m.rng.IntN(3)) * 1000, fewHashes: m.few})
	no(m.t, err)
	m.c = m.f.Attach(ClientOptions{Hold: m.rng.IntN(2) == 0})
}

func (m *model) close() {
	m.c.Close()
	no(m.t, m.f.Close(m.ctx()))
}

// check finds no fault and no leak.
func (m *model) check() {
	if err := m.f.Check(m.ctx()); err != nil || m.f.Leaked() > 0 {
		m.fatal("check: %v; %d bytes had leaked", err, m.f.Leaked())
	}
}

// crash ends the owner, or the power of all nodes, and looks at what is left: a tree
// that was there since the last sync, and pages of files that were.
func (m *model) crash() {
	f := m.f
	if m.rng.IntN(2) == 0 {
		m.note("crash")
		m.v.Crash(f.Abort)
	} else {
		m.note("power cut")
		m.v.PowerCut(f.Abort, m.rng)
	}
	m.open()
	m.check()
	text := m.text()
	i := slices.IndexFunc(m.states, func(s state) bool { return s.text == text })
	if i < 0 {
		m.fatal("after a crash there is\n%s\nthe last synced was\n%s\nthe last of %d\n%s", text, m.states[0].text, len(m.states), m.states[len(m.states)-1].text)
	}
	past := map[uint64][][]byte{} // to the last moment of each file
	for _, s := range m.states {
		m.root = s.root
		for _, n := range m.all((*node).file) {
			past[n.ino] = n.past
		}
	}
	m.root = m.states[i].root
	for _, n := range m.all((*node).file) {
		n.past = past[n.ino]
		m.accept(n)
	}
	m.keep(true)
}

// text walks the file system as keep does the model.
func (m *model) text() string {
	var text []string
	var walk func(ino uint64, path string)
	walk = func(ino uint64, path string) {
		a, err := m.c.Attr(ino)
		m.same(err, 0)
		n := &node{ino: ino, mode: a.Mode, nlink: int(a.Nlink), attrs: map[string]string{}}
		names, err := m.c.ListXattr(ino)
		m.same(err, 0)
		for _, name := range names {
			v, err := m.c.GetXattr(ino, name)
			m.same(err, 0)
			n.attrs[name] = string(v)
		}
		if a.Mode&typeMask == modeLink {
			n.target, err = m.c.Readlink(ino)
			m.same(err, 0)
		}
		text = append(text, n.line(path))
		if !a.IsDir() {
			return
		}
		kids := map[string]uint64{}
		m.same(m.c.ReadDir(ino, 2, func(e *Entry) bool { kids[e.Name] = e.Ino; return true }), 0)
		for _, name := range slices.Sorted(maps.Keys(kids)) {
			walk(kids[name], path+"/"+name)
		}
	}
	walk(Root, "")
	return strings.Join(text, "\n")
}

// accept compares a file with what it was since it was durable, in size and page by page, and
// takes over what is there.
func (m *model) accept(n *node) {
	a, err := m.c.Attr(n.ino)
	m.same(err, 0)
	if len(n.past) == 0 {
		n.past = [][]byte{nil}
	}
	if !slices.ContainsFunc(n.past, func(p []byte) bool { return int64(len(p)) == a.Size }) {
		m.fatal("file %d has %d bytes after a crash, which it has not had since it was synced", n.ino, a.Size)
	}
	got := make([]byte, a.Size)
	k, err := m.c.Read(m.ctx(), n.ino, got, 0)
	if m.same(err, 0) && int64(k) != a.Size {
		m.fatal("read %d bytes of file %d of %d", k, n.ino, a.Size)
	}
	for off := 0; off < len(got); off += pageSize {
		page := got[off:min(off+pageSize, len(got))]
		if !slices.ContainsFunc(n.past, func(p []byte) bool {
			old := make([]byte, len(page))
			copy(old, p[min(off, len(p)):])
			return bytes.Equal(old, page)
		}) {
			m.fatal("file %d has at %d after a crash what was never there", n.ino, off)
		}
	}
	n.data, n.past = got, [][]byte{slices.Clone(got)}
}

// run makes steps, closes and opens again now and then, and with crashes ends the
// hard way.
func runModel(t *testing.T, seed uint64, steps, most int, crashes bool) {
	c := mediumtest.NewCluster(t, 3)
	defer c.Close()
	m := &model{t: t, rng: rand.New(rand.NewPCG(seed, 1)), v: fstest.New(t, c), most: most, few: seed%2 == 0}
	m.root = &node{ino: Root, mode: modeDir | 0o755, kids: map[string]*node{}, attrs: map[string]string{}}
	m.open()
	defer func() { // for when it fails
		m.f.Abort()
		m.v.Abort()
	}()
	if crashes {
		m.keep(true)
	}
	for i := range steps {
		m.step()
		if i%100 == 99 {
			m.compare()
			m.check()
		}
		switch {
		case crashes && m.rng.IntN(40) == 0:
			m.crash()
		case m.rng.IntN(100) == 0:
			m.note("close and open")
			m.close()
			m.open()
			m.compare()
			if crashes {
				m.synced()
				m.keep(true)
			}
		}
	}
	if !crashes && m.skipped == 0 {
		t.Error("no directory was ever known to be as it was")
	}
	m.close()
	m.v.Close()
}

// Random operations look the same as on a tree in memory.
func TestModel(t *testing.T) {
	tiertest.Standard(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runModel(t, seed, 600, 24, false) })
		})
	}
}

// After a crash there is a tree that was there, with all that was synced.
func TestCrashes(t *testing.T) {
	tiertest.Standard(t)
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runModel(t, seed, 400, 18, true) })
		})
	}
}
