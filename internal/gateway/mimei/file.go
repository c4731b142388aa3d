package mimei

import (
	"cmp"
	"context"
	"errors"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/value"
	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// file is what a handle has of a file or directory.
type file struct {
	path   string // "" of temporary and Mac files
	write  bool
	append bool
	mac    *macFile // not nil: it never changes
	pieces pieces   // of a temporary one
	room   *int64   // of a temporary one: what its user had left when it was made; nil if any
	spent  int64    // of that; guarded by Service.mu
	// still is shared by the calls that write, and kept by the one that makes a Mac file
	// of it. Nobody waits for it.
	still sync.RWMutex

	mu     sync.Mutex // guards the fields below
	visit  *Visit     // for which ino was found
	ino    uint64
	unread unread
	typed  bool // it may have a mark of MFSetObject
}

// contentName is the one file in the medium of a File.
const contentName = "/data"

// The flags of MFOpenByPath.
const (
	flagWrite  = 0x1
	flagBoth   = 0x2
	flagCreate = 0x40
	flagExcl   = 0x80
	flagTrunc  = 0x200
	flagAppend = 0x400
	allFlags   = flagWrite | flagBoth | flagCreate | flagExcl | flagTrunc | flagAppend
)

// Extended attributes that say what a file's contents are.
const (
	attrMime = "user.mime_type"
	attrType = "user.mimei.type" // as MFSetObject had it: string or object
	attrNext = "user.mimei.next" // of a file without a name: the inode that has it
)

// maxData bounds what one call reads.
const maxData = 256 << 20

// open returns a file's inode, and finds it anew when the file system was replaced.
func (f *file) open(v *Visit) (tree, uint64, error) {
	t := tree{v.Files}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.visit == v {
		err := f.follow(t)
		return t, f.ino, err
	}
	if f.path == "" {
		return t, 0, fail(mimei.ErrSession, "the temporary file is lost: its server had to reopen its medium")
	}
	ino, err := t.holdAt(f.path)
	if err == nil {
		f.visit, f.ino = v, ino
	}
	return t, ino, err
}

// holdTries is how often holdAt looks for a file that is replaced all the time.
const holdTries = 100

// holdAt holds the inode at a path. A hold counts only if that still had a name afterwards.
func (t tree) holdAt(path string) (uint64, error) {
	for range holdTries {
		a, err := t.find(path)
		if err != nil {
			return 0, err
		}
		t.Hold(a.Ino)
		now, err := t.Attr(a.Ino)
		if err == nil && now.Nlink > 0 {
			return a.Ino, nil
		}
		t.Forget(a.Ino, 1)
	}
	return 0, fail(mimei.ErrUnavailable, "%s is replaced faster than it can be opened", path)
}

// follow goes over to the inode by which MFSetObject has replaced the handle's. One
// that was removed stays.
func (f *file) follow(t tree) error {
	for f.path != "" && f.mac == nil {
		a, err := t.Attr(f.ino)
		if err != nil || a.Nlink > 0 {
			return err
		}
		next, err := t.GetXattr(f.ino, attrNext)
		if errors.Is(err, files.ErrNoAttr) {
			return nil
		}
		if err != nil {
			return err
		}
		ino, err := strconv.ParseUint(string(next), 10, 64)
		if err != nil {
			return fail(mimei.ErrIntegrity, "attribute %s is %q", attrNext, next)
		}
		t.Hold(ino)
		if a, err = t.Attr(ino); err != nil || a.Nlink == 0 { // replaced itself, and maybe half gone
			t.Forget(ino, 1)
			if ino, err = t.holdAt(f.path); err != nil {
				return err
			}
		}
		t.Forget(f.ino, 1)
		f.ino, f.typed = ino, true
	}
	return nil
}

// file finds the file of a handle, and checks the rights on it.
func (s *Service) file(ctx context.Context, id string, write bool) (*handle, tree, uint64, error) {
	h, err := s.handle(id)
	if err != nil {
		return nil, tree{}, 0, err
	}
	if err := s.mayUse(ctx, h, write); err != nil {
		return nil, tree{}, 0, err
	}
	v, err := h.seat.take(ctx)
	if err == nil && write {
		err = s.refuseImporting(h.mid)
	}
	if err != nil {
		return nil, tree{}, 0, err
	}
	t, ino, err := h.file.open(v)
	return h, t, ino, err
}

// writable is file for a call that changes the contents, and ends with h.file.still.RUnlock.
func (s *Service) writable(ctx context.Context, id string) (*handle, tree, uint64, error) {
	h, t, ino, err := s.file(ctx, id, true)
	if err == nil && h.file.path != "" {
		err = files.DropPrivileges(ctx, t, ino)
	}
	if err == nil && !h.file.still.TryRLock() {
		err = fail(mimei.ErrReadOnly, "the file is becoming a Mac file, and those do not change")
	}
	return h, t, ino, err
}

// freeze keeps all other calls from changing a temporary file. thaw lets them again,
// unless the file has got a name meanwhile.
func (h *handle) freeze(t tree, ino uint64) (thaw func(), err error) {
	if !h.file.still.TryLock() {
		return nil, fail(mimei.ErrConflict, "another call is changing the file; wait for its answer")
	}
	return func() {
		if h.seat.over() {
			return
		}
		if a, err := t.Attr(ino); err == nil && a.Nlink == 0 {
			h.file.still.Unlock()
		}
	}, nil
}

func (s *Service) mayUse(ctx context.Context, h *handle, write bool) error {
	if h.file == nil {
		return fail(mimei.ErrType, "the handle is of a database, not of a file")
	}
	if write && h.file.mac != nil {
		return fail(mimei.ErrReadOnly, "Mac files do not change")
	}
	want := uint64(mimei.RightRead)
	if write {
		want = mimei.RightWrite
	}
	if h.mid != "" {
		if _, err := s.allowed(ctx, h.session, h.mid, want); err != nil {
			return err
		}
	}
	switch {
	case write && h.number != 0:
		return fail(mimei.ErrReadOnly, "versions do not change; open cur to write")
	case write && !h.file.write:
		return fail(mimei.ErrReadOnly, "the file was opened to read; give MFOpenByPath the flag 2 to write")
	}
	return nil
}

// spot is a file system that a call names by a handle, a mid or "mid:ver".
type spot struct {
	tree
	x      *session
	r      *record
	number uint64
	v      *Visit
	leave  func() // when the call is done
}

// locate opens the file system that a call names.
func (s *Service) locate(ctx context.Context, sid, mmfsid string, want uint64) (*spot, error) {
	x, err := s.session(sid)
	if err != nil {
		return nil, err
	}
	mmfsid = cmp.Or(mmfsid, sid)
	s.mu.Lock()
	h := s.mu.handles[mmfsid]
	s.mu.Unlock()
	p := &spot{x: x, leave: func() {}}
	var mid, ver string
	if h != nil {
		if f := h.file; f != nil && (f.mac != nil || f.path == "") { // its seat is where the files of all users lie
			return nil, fail(mimei.ErrType, "the handle is of a Mac file or a temporary one, not of a file system")
		}
		mid, p.number = h.mid, h.number
	} else {
		mid, ver, _ = strings.Cut(mmfsid, ":")
		if err := s.needRoot(ctx, x, mid); err != nil {
			return nil, err
		}
	}
	if p.r, err = s.allowed(ctx, x, mid, want); err != nil {
		return nil, err
	}
	if p.r.kind() != KindFS {
		return nil, fail(mimei.ErrType, "medium %s is a database, not a file system", p.r.Mid)
	}
	if h == nil {
		p.number, err = s.versionNumber(ctx, p.r, ver)
		if err != nil {
			return nil, err
		}
	}
	if want&mimei.RightWrite != 0 && p.number != 0 {
		return nil, fail(mimei.ErrReadOnly, "versions do not change; open cur to write")
	}
	if h != nil && h.seat != nil {
		p.v, err = h.seat.take(ctx)
	} else if p.v, err = s.visitRecord(ctx, p.r, p.number); err == nil {
		p.leave = p.v.Leave
	}
	if err == nil && want&mimei.RightWrite != 0 {
		err = s.refuseImporting(p.r.Mid)
	}
	if err != nil {
		p.leave()
		return nil, err
	}
	p.tree = tree{p.v.Files}
	return p, nil
}

// rootMid names the file system that every cluster has, once an administrator
// has opened it.
const rootMid = "mmroot"

func (s *Service) needRoot(ctx context.Context, x *session, mid string) error {
	if mid != rootMid || !x.admin {
		return nil
	}
	r := &record{Mid: rootMid, Author: x.uid, Owner: x.name, Type: mimei.FileSystem, Right: newRight(0)}
	return s.create(ctx, r, func(m Medium) error { return s.backend.Create(ctx, m) })
}

// MFOpenByPath opens a file or directory of a file system, which a handle, a mid,
// "mid:ver" or "mmroot" names. Flags are those of POSIX: 1 and 2 to write, 0x40
// create, 0x80 only if it is new, 0x200 truncate, 0x400 append.
func (c calls) MFOpenByPath(ctx context.Context, sid, mmfsid, path string, flag int) (string, error) {
	if flag&^allFlags != 0 || flag&3 == 3 {
		return "", fail(mimei.ErrArg, "flag %#x: want 0, 1 or 2, and of 0x40, 0x80, 0x200 and 0x400 what is needed", flag)
	}
	f := &file{path: "/" + path, write: flag&3 != 0, append: flag&flagAppend != 0, typed: true}
	want := uint64(mimei.RightRead)
	if f.write || flag&(flagCreate|flagTrunc) != 0 {
		want |= mimei.RightWrite
	}
	p, err := c.s.locate(ctx, sid, mmfsid, want)
	if err != nil {
		return "", err
	}
	defer p.leave()
	if err := p.prepare(ctx, f.path, flag); err != nil {
		return "", err
	}
	return c.s.openHandle(ctx, &handle{session: p.x, mid: p.r.Mid, number: p.number, file: f}, p.r)
}

// openHandle opens a new handle's medium and, if it has one, its file, and keeps the handle.
func (s *Service) openHandle(ctx context.Context, h *handle, r *record) (string, error) {
	if h.seat == nil {
		h.right = r.rightOfHandles(h.session)
		h.seat = newSeat(func(ctx context.Context) (*Visit, error) {
			return s.visitRecord(ctx, r, h.number)
		})
	}
	v, err := h.seat.take(ctx)
	if err == nil && h.file != nil {
		_, _, err = h.file.open(v)
	}
	id := ""
	if err == nil {
		id, err = s.keep(h)
	}
	if err != nil {
		h.close(ctx)
	}
	return id, err
}

// prepare does what the flags of MFOpenByPath ask for.
func (p *spot) prepare(ctx context.Context, path string, flag int) error {
	a, err := p.find(path)
	var e *mimei.Error
	missing := errors.As(err, &e) && e.Code == mimei.ErrNotExist
	switch {
	case missing && flag&flagCreate != 0:
		dir, name, err := p.parent(path)
		if err != nil {
			return err
		}
		_, err = p.Make(dir.Ino, name, files.Make{Mode: unix.S_IFREG | 0o644})
		if errors.Is(err, files.ErrExist) && flag&flagExcl == 0 {
			return p.prepare(ctx, path, flag&^flagCreate)
		}
		if err == nil {
			err = p.durable(ctx)
		}
		return err
	case err != nil:
		return err
	case flag&(flagCreate|flagExcl) == flagCreate|flagExcl:
		return fail(mimei.ErrExist, "%q is there", shorten(path))
	case a.IsDir() && flag != 0:
		return files.ErrIsDir
	case flag&flagTrunc != 0:
		if err := files.DropPrivileges(ctx, p, a.Ino); err != nil {
			return err
		}
		if _, err = p.SetAttr(ctx, a.Ino, files.Set{Fields: files.SetSize}); err == nil {
			err = p.Fsync(ctx, a.Ino)
		}
	}
	return err
}

// MFClose closes a file. A temporary one that became no Mac file is gone.
func (c calls) MFClose(ctx context.Context, fsid string) error { return c.MMClose(ctx, fsid) }

// position turns an offset into one from the beginning: -1 is the end, -2 the last
// byte.
func position(start, size int64) (int64, error) {
	if start < 0 {
		start += size + 1
	}
	if start < 0 {
		return 0, fail(mimei.ErrRange, "the offset is before the beginning of the file, which has %d bytes", size)
	}
	return start, nil
}

// MFSetData writes data at an offset; -1 appends. It returns how many bytes that
// were, which is all of them.
func (c calls) MFSetData(ctx context.Context, fsid string, data []byte, start int64) (int, error) {
	h, t, ino, err := c.s.writable(ctx, fsid)
	if err != nil {
		return 0, err
	}
	defer h.file.still.RUnlock()
	pos := start
	if start == -1 || h.file.append {
		pos = files.Append
	} else if start < 0 {
		a, err := t.Attr(ino)
		if err == nil {
			pos, err = position(start, a.Size)
		}
		if err != nil {
			return 0, err
		}
	}
	if err := c.s.spend(h, len(data)); err != nil {
		return 0, err
	}
	if err := h.untype(t, ino); err != nil {
		return 0, err
	}
	written := h.file.writing(data, pos)
	err = t.Write(ctx, ino, data, pos, true)
	written(err == nil)
	if err != nil {
		return 0, err
	}
	return len(data), h.sync(ctx, t, ino)
}

// writing notes what is written to a temporary file.
func (f *file) writing(data []byte, pos int64) (done func(ok bool)) {
	if f.path == "" && pos >= 0 {
		return f.pieces.writing(data, pos)
	}
	f.pieces.forget()
	return func(bool) {}
}

// sync makes a file durable, unless it is temporary.
func (h *handle) sync(ctx context.Context, t tree, ino uint64) error {
	if h.file.path == "" {
		return nil
	}
	return t.Fsync(ctx, ino)
}

// untype takes away what MFSetObject noted, since the contents are changed by bytes.
func (h *handle) untype(t tree, ino uint64) error {
	h.file.mu.Lock()
	typed := h.file.typed
	h.file.typed = false
	h.file.mu.Unlock()
	if !typed {
		return nil
	}
	if err := t.RemoveXattr(ino, attrType); err != nil && !errors.Is(err, files.ErrNoAttr) {
		return err
	}
	return nil
}

// MFGetData reads count bytes from an offset on, fewer at the end of the file; all
// if count is negative.
func (c calls) MFGetData(ctx context.Context, fsid string, start int64, count int) ([]byte, error) {
	h, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return nil, err
	}
	r, err := h.reader(ctx, t, ino)
	if err != nil {
		return nil, err
	}
	return r.part(start, int64(count))
}

// part reads a part of a file, as MFGetData has it.
func (r *reader) part(start, count int64) ([]byte, error) {
	pos, err := position(start, r.size)
	if err != nil {
		return nil, err
	}
	left := max(0, r.size-pos)
	if count < 0 || count > left {
		count = left
	}
	if count > maxData {
		return nil, fail(mimei.ErrTooLarge, "%d bytes in one read; read at most %d MiB at a time", count, maxData>>20)
	}
	p, err := resultBytes(r.ctx, count)
	if err != nil {
		return nil, err
	}
	n, err := r.readAt(p, pos)
	return p[:n], err
}

// reader reads a file for as long as a call runs.
type reader struct {
	ctx  context.Context
	t    tree
	ino  uint64
	mac  *macFile
	size int64

	last  int64 // of a Mac file, the piece that was read last, from 1 on
	piece []byte
}

func (h *handle) reader(ctx context.Context, t tree, ino uint64) (*reader, error) {
	a, err := t.Attr(ino)
	if err != nil {
		return nil, err
	}
	if a.IsDir() {
		return nil, files.ErrIsDir
	}
	r := &reader{ctx: ctx, t: t, ino: ino, mac: h.file.mac, size: a.Size}
	if r.mac != nil {
		r.size = r.mac.size
	}
	return r, nil
}

func (r *reader) readAt(p []byte, pos int64) (int, error) {
	if r.mac == nil {
		return r.t.Read(r.ctx, r.ino, p, pos)
	}
	n := 0
	for n < len(p) && pos < r.size {
		if i := pos / macPiece; r.last != i+1 {
			piece, err := r.mac.piece(r.ctx, r.t, r.ino, i)
			if err != nil {
				return n, err
			}
			r.last, r.piece = i+1, piece
		}
		k := copy(p[n:], r.piece[pos%macPiece:])
		n, pos = n+k, pos+int64(k)
	}
	return n, nil
}

// MFGetSize returns the size of a file in bytes; 0 for a directory.
func (c calls) MFGetSize(ctx context.Context, fsid string) (int64, error) {
	i, err := c.MFStat(ctx, fsid)
	if err != nil {
		return 0, err
	}
	return i.FSize, nil
}

// MFStat describes a file.
func (c calls) MFStat(ctx context.Context, fsid string) (*mimei.FileInfo, error) {
	h, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return nil, err
	}
	a, err := t.Attr(ino)
	if err != nil {
		return nil, err
	}
	i := info(base(h.file.path), &a)
	if m := h.file.mac; m != nil {
		i.FName, i.FID, i.FSize = m.id, m.id, m.size
	} else if h.file.path == "" {
		i.FName = ""
	}
	return i, nil
}

// MFGetMimeType tells what a file is: as an attribute of it says, by its name, or
// by its first bytes.
func (c calls) MFGetMimeType(ctx context.Context, fsid string) (string, error) {
	h, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return "", err
	}
	return h.mimeType(ctx, t, ino)
}

func (h *handle) mimeType(ctx context.Context, t tree, ino uint64) (string, error) {
	a, err := t.Attr(ino)
	if err != nil {
		return "", err
	}
	if a.IsDir() {
		return "inode/directory", nil
	}
	if tp, err := t.GetXattr(ino, attrMime); err == nil && len(tp) > 0 {
		return string(tp), nil
	}
	if tp := mime.TypeByExtension(path.Ext(h.file.path)); tp != "" {
		return tp, nil
	}
	r, err := h.reader(ctx, t, ino)
	if err != nil {
		return "", err
	}
	p, err := r.part(0, min(512, r.size))
	if len(p) == 0 {
		return "application/octet-stream", err
	}
	return http.DetectContentType(p), err
}

// maxEntries bounds the directories that are read whole.
const maxEntries = 1_000_000

// list reads a directory in the order of names.
func (t tree) list(ino uint64) ([]*mimei.FileInfo, error) { return t.listAfter(ino, "", 0, &reply{}) }

// MFTruncate makes a file shorter, or longer with zeros.
func (c calls) MFTruncate(ctx context.Context, fsid string, size int64) error {
	if size < 0 {
		return fail(mimei.ErrArg, "size %d is negative", size)
	}
	h, t, ino, err := c.s.writable(ctx, fsid)
	if err != nil {
		return err
	}
	defer h.file.still.RUnlock()
	if err := h.untype(t, ino); err != nil {
		return err
	}
	h.file.pieces.forget()
	if _, err := t.SetAttr(ctx, ino, files.Set{Fields: files.SetSize, Size: size}); err != nil {
		return err
	}
	return h.sync(ctx, t, ino)
}

// MFSync waits until a file is durable. Other calls have done so already.
func (c calls) MFSync(ctx context.Context, fsid string) error {
	_, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return err
	}
	return t.Fsync(ctx, ino)
}

// MFSetObject replaces the contents by a value, at one moment: bytes and strings as
// they are, others as JSON that keeps their types.
func (c calls) MFSetObject(ctx context.Context, fsid string, obj any) error {
	h, t, ino, err := c.s.writable(ctx, fsid)
	if err != nil {
		return err
	}
	defer h.file.still.RUnlock()
	var text []byte
	kind := ""
	switch x := obj.(type) {
	case nil:
		return fail(mimei.ErrArg, "nil is not a value; MFTruncate empties a file")
	case []byte:
		text = x
	case string:
		text, kind = []byte(x), "string"
	default:
		kind = "object"
		if text, err = value.Marshal(x); err != nil {
			return err
		}
	}
	if err := c.s.spend(h, len(text)); err != nil {
		return err
	}
	old, err := t.Attr(ino)
	if err != nil {
		return err
	}
	if old.IsDir() {
		return files.ErrIsDir
	}
	fresh, err := t.Temp(rootIno, files.Make{Mode: unix.S_IFREG | old.Mode&0o777, UID: old.UID, GID: old.GID})
	if err != nil {
		return err
	}
	if err = t.copyAttrs(t, ino, fresh.Ino, attrType); err == nil {
		err = t.Write(ctx, fresh.Ino, text, 0, false)
	}
	if err == nil && kind != "" {
		err = t.SetXattr(fresh.Ino, attrType, []byte(kind), 0)
	}
	if err == nil {
		err = h.swap(ctx, t, ino, fresh.Ino)
	}
	if err != nil {
		t.Forget(fresh.Ino, 1)
	}
	return err
}

// swap puts a new file in the place of the handle's.
func (h *handle) swap(ctx context.Context, t tree, old, fresh uint64) error {
	f := h.file
	f.pieces.forget()
	if f.path != "" {
		dir, name, err := t.parent(f.path)
		if err == nil {
			err = t.Fsync(ctx, fresh)
		}
		if err != nil {
			return err
		}
		tmp := unused()
		if _, err := t.Link(fresh, dir.Ino, tmp); err != nil {
			return err
		}
		if err := t.SetXattr(old, attrNext, strconv.AppendUint(nil, fresh, 10), 0); err != nil {
			return errors.Join(err, t.Unlink(dir.Ino, tmp))
		}
		if err := t.Rename(dir.Ino, tmp, dir.Ino, name, 0); err != nil {
			return errors.Join(err, t.Unlink(dir.Ino, tmp))
		}
		if err := t.durable(ctx); err != nil {
			return err
		}
	}
	f.mu.Lock()
	old = f.ino // which another call may have replaced, or followed
	f.ino, f.typed = fresh, true
	f.mu.Unlock()
	t.Forget(old, 1)
	return nil
}

// MFGetObject returns what MFSetObject was given, and the bytes of other files; nil
// for an empty one.
func (c calls) MFGetObject(ctx context.Context, fsid string) (any, error) {
	h, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return nil, err
	}
	r, err := h.reader(ctx, t, ino)
	if err != nil {
		return nil, err
	}
	p, err := r.part(0, -1)
	if err != nil {
		return nil, err
	}
	kind, err := t.GetXattr(ino, attrType)
	if err != nil && !errors.Is(err, files.ErrNoAttr) {
		return nil, err
	}
	switch {
	case string(kind) == "string":
		return string(p), nil
	case len(p) == 0:
		return nil, nil
	case string(kind) == "object":
		x, err := value.Unmarshal(p)
		if err != nil {
			return nil, errors.Join(atoll.ErrCorrupt, err)
		}
		return x, nil
	}
	return p, nil
}
