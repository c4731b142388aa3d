package http

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// attrs are the attributes that a request asks for.
type attrs struct {
	set  fs.Set
	mode *uint32
}

func invalid(what, value string) error {
	return fmt.Errorf("%s %q: %w", what, value, atoll.ErrInvalid)
}

// wanted reads the attributes in a request's headers.
func (q *request) wanted() (a attrs, err error) {
	h := q.r.Header
	if s := h.Get(files.HeaderMode); s != "" {
		m, err := strconv.ParseUint(s, 8, 32)
		if err != nil || m > 0o7777 {
			return a, invalid("mode", s)
		}
		a.set.Mode = uint32(m)
		a.set.Fields |= fs.SetMode
		a.mode = &a.set.Mode
	}
	if s := h.Get(files.HeaderTime); s != "" {
		t, err := time.Parse(time.RFC3339Nano, s)
		if err != nil {
			return a, invalid("time", s)
		}
		a.set.Mtime = fs.Nanoseconds(t.Unix(), t.Nanosecond())
		a.set.Fields |= fs.SetMtime
	}
	if s := h.Get(files.HeaderOwner); s != "" {
		u, g, _ := strings.Cut(s, ":")
		uid, err := strconv.ParseUint(u, 10, 32)
		gid, err2 := strconv.ParseUint(g, 10, 32)
		if err != nil || err2 != nil {
			return a, invalid("owner", s)
		}
		a.set.UID, a.set.GID = uint32(uid), uint32(gid)
		a.set.Fields |= fs.SetUID | fs.SetGID
	}
	return a, nil
}

// apply gives an inode the attributes, if the caller may.
func (q *request) apply(ino uint64, a attrs) error {
	if a.set.Fields == 0 {
		return nil
	}
	in, err := q.c.Attr(ino)
	if err == nil {
		err = q.permit(a, in)
	}
	if err != nil {
		return err
	}
	_, err = q.c.SetAttr(q.ctx, ino, a.set)
	return err
}

// make says what something new in a directory is like: it belongs to whom the directory
// does.
func (q *request) make(dir uint64, mode uint32, a attrs) (fs.Make, error) {
	d, err := q.c.Attr(dir)
	if a.mode != nil {
		mode = mode&syscall.S_IFMT | *a.mode
	}
	return fs.Make{Mode: mode, UID: d.UID, GID: d.GID}, err
}

// target finds the name that a request is to make or replace; with the query parents the
// directories above it are made.
func (q *request) target(path string) (place, error) {
	if path == "" {
		return place{}, q.about(path, fs.ErrIsDir)
	}
	p, err := q.find(path, false)
	if errors.Is(err, atoll.ErrNotExist) && q.r.URL.Query().Has("parents") {
		dir, _ := parent(path)
		if _, err = q.makeAll(dir); err == nil {
			p, err = q.find(path, false)
		}
	}
	if err != nil {
		return p, q.about(path, err)
	}
	if len(p.name) > fs.MaxName {
		return p, q.about(path, fs.ErrNameTooLong)
	}
	return p, nil
}

func parent(p string) (dir, name string) {
	dir, name = path.Split(p)
	return strings.TrimSuffix(dir, "/"), name
}

// makeAll makes a directory and those above it, and returns it.
func (q *request) makeAll(path string) (uint64, error) {
	p, err := q.find(path, true)
	if err == nil && p.got {
		if !p.attr.IsDir() {
			return 0, fs.ErrNotDir
		}
		return p.attr.Ino, nil
	}
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return 0, err
	}
	up, name := parent(path)
	dir, err := q.makeAll(up)
	if err != nil {
		return 0, err
	}
	m, err := q.make(dir, syscall.S_IFDIR|0o755, attrs{})
	if err != nil {
		return 0, err
	}
	a, err := q.c.Make(dir, name, m)
	if err == fs.ErrExist { // by someone else, just now
		a, err = q.c.Lookup(dir, name)
	}
	return a.Ino, err
}

// put makes or replaces a file: a reader sees the old one or the new one, whole.
func (q *request) put() error {
	p, err := q.target(q.path)
	p = q.linkedFile(p)
	if err == nil && p.got && p.attr.IsDir() {
		err = q.about(q.path, fs.ErrIsDir)
	}
	if err == nil { // before the body is sent in vain
		err = q.about(q.path, q.expects(p))
	}
	if err != nil {
		return err
	}
	a, err := q.wanted()
	if err != nil {
		return err
	}
	if q.r.Header.Get(files.HeaderType) == files.TypeSymlink {
		err = q.putLink(&p, a)
	} else {
		err = q.putFile(&p, a)
	}
	if err == nil {
		err = q.c.Fsync(q.ctx, p.dir)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	if p.got {
		q.w.WriteHeader(nethttp.StatusNoContent)
	} else {
		q.w.WriteHeader(nethttp.StatusCreated)
	}
	return nil
}

func (q *request) putLink(p *place, a attrs) error {
	to, err := io.ReadAll(io.LimitReader(q.r.Body, fs.MaxTarget+1))
	if err != nil {
		return q.lost(err)
	}
	m, err := q.make(p.dir, syscall.S_IFLNK|0o777, attrs{})
	if err != nil {
		return err
	}
	m.Target = string(to)
	a.set.Fields &^= fs.SetMode
	if err := q.permitNew(a, m); err != nil {
		return err
	}
	return q.change(p, func() error {
		name := hidden()
		in, err := q.c.Make(p.dir, name, m)
		if err != nil {
			return err
		}
		if err := q.apply(in.Ino, a); err != nil {
			return errors.Join(err, q.c.Unlink(p.dir, name))
		}
		return q.publish(name, p)
	})
}

func (q *request) putFile(p *place, a attrs) error {
	mode := uint32(0o644)
	if p.got && p.attr.IsRegular() {
		mode = p.attr.Mode & 0o777
	}
	m, err := q.make(p.dir, syscall.S_IFREG|mode, a)
	if err != nil {
		return err
	}
	if p.got {
		m.UID, m.GID = p.attr.UID, p.attr.GID
	}
	if err := q.permitNew(a, m); err != nil {
		return err
	}
	in, err := q.c.Temp(p.dir, m)
	if err != nil {
		return err
	}
	if err := q.receive(in.Ino, 0, q.announcedLength()); err != nil {
		return err
	}
	if err := q.c.Fsync(q.ctx, in.Ino); err != nil { // before it has a name
		return err
	}
	old := *p // If that is removed meanwhile, its mode must not stay without its ACL.
	return q.change(p, func() error {
		if p.got {
			old = *p
		}
		if err := q.keepAttributes(old, in.Ino); err != nil {
			return err
		}
		if err := q.apply(in.Ino, a); err != nil {
			return err
		}
		if !p.got {
			if _, err := q.c.Link(in.Ino, p.dir, p.name); err != fs.ErrExist {
				return err
			}
		}
		name := hidden()
		if _, err := q.c.Link(in.Ino, p.dir, name); err != nil {
			return err
		}
		return q.publish(name, p)
	})
}

// publish renames what is ready to where it shall be, in the same directory.
func (q *request) publish(name string, p *place) (err error) {
	if !p.got {
		if err = q.c.Rename(p.dir, name, p.dir, p.name, fs.RenameNoReplace); err == nil {
			return nil
		} else if err == fs.ErrExist { // by a mount, just now
			err = q.again(p)
		}
	}
	if err == nil {
		seen := q.matched(p)
		err = changedSince(seen, q.c.ReplaceUnchanged(p.dir, name, p.name, seen))
	}
	if err != nil {
		return errors.Join(err, q.c.Unlink(p.dir, name))
	}
	return nil
}

// hidden draws the name of something that is not ready.
func hidden() string {
	var b [8]byte
	rand.Read(b[:])
	return ".atoll-" + hex.EncodeToString(b[:])
}

// lost is the error of a body that did not come whole.
func (q *request) lost(err error) error {
	return fmt.Errorf("the request ended early: %v: %w", err, atoll.ErrInvalid)
}

// receive writes the body into a file from off on, and verifies its checksum and that it
// has n bytes (n < 0: as many as come).
func (q *request) receive(ino uint64, off, n int64) error {
	size := int64(readAhead)
	if q.r.ContentLength >= 0 {
		size = min(size, q.r.ContentLength+1) // to see its end, too
	}
	buf := q.streamBuffer(size)
	var sum uint32
	got := int64(0)
	for more := true; more; {
		k, err := q.fill(buf)
		if more = err == nil; !more && err != io.EOF {
			return q.lost(err)
		}
		if k > 0 {
			sum = files.Extend(sum, buf[:k])
			if err := q.c.Write(q.ctx, ino, buf[:k], off+got, !q.admin()); err != nil {
				return err
			}
			got += int64(k)
		}
	}
	want, ok := files.ParseDigest(cmp.Or(q.r.Header.Get("Content-Digest"), q.r.Trailer.Get("Content-Digest")))
	switch {
	case q.r.ContentLength >= 0 && got != q.r.ContentLength, n >= 0 && got != n:
		return fmt.Errorf("received %d bytes, not the announced length: %w", got, atoll.ErrInvalid)
	case ok && want != sum:
		return fmt.Errorf("the received data does not match its checksum: %w", atoll.ErrCorrupt)
	}
	return nil
}

// fill reads the body until buf is full. Unlike io.ReadFull it tells the body's end, io.EOF,
// from that of its connection, io.ErrUnexpectedEOF.
func (q *request) fill(buf []byte) (n int, err error) {
	control := nethttp.NewResponseController(q.w)
	for n < len(buf) && err == nil {
		if err := control.SetReadDeadline(time.Now().Add(idle)); err != nil {
			return n, err
		}
		var k int
		k, err = q.r.Body.Read(buf[n:])
		n += k
	}
	return n, err
}

// patch writes a piece of a file, or changes attributes.
func (q *request) patch() error {
	a, err := q.wanted()
	if err != nil {
		return err
	}
	var p place
	var write func() error
	if header := q.r.Header.Get("Content-Range"); header == "" {
		write = func() error {
			if !p.got {
				return fs.ErrNotExist
			}
			return q.apply(p.attr.Ino, a)
		}
		p, err = q.there(q.path, false)
	} else {
		var first, last int64
		if n, err := fmt.Sscanf(header, "bytes %d-%d/", &first, &last); n != 2 || err != nil || first < 0 || last < first || last >= fs.MaxFileSize {
			return invalid("Content-Range", header)
		}
		write = func() error { return q.writePart(&p, a, first, last-first+1) }
		p, err = q.target(q.path)
	}
	if err != nil {
		return err
	}
	if q.conditional() {
		err = q.change(&p, write)
	} else { // the pieces of a file come side by side
		err = write()
	}
	if err == nil {
		err = q.c.Fsync(q.ctx, p.attr.Ino)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	q.w.WriteHeader(nethttp.StatusNoContent)
	return nil
}

// writePart writes the body into a file, which it makes if there is none.
func (q *request) writePart(p *place, a attrs, off, n int64) error {
	if !p.got {
		m, err := q.make(p.dir, syscall.S_IFREG|0o600, a)
		if err == nil {
			err = q.permitNew(a, m)
		}
		if err == nil {
			p.attr, err = q.c.Make(p.dir, p.name, m)
		}
		if err == fs.ErrExist { // by the request for another piece
			err = q.again(p)
		}
		if err != nil {
			return err
		}
	}
	if !q.admin() {
		if err := fs.DropPrivileges(q.ctx, q.c, p.attr.Ino); err != nil {
			return err
		}
	}
	if err := q.receive(p.attr.Ino, off, n); err != nil {
		return err
	}
	now := *p // A move to another file system may have copied and removed the file before these bytes came.
	if err := q.refresh(&now); err != nil || now.got && now.attr.Ino == p.attr.Ino {
		return err
	}
	return fmt.Errorf("was moved, replaced or removed during the write: %w", atoll.ErrConflict)
}

// makeDir answers MKCOL.
func (q *request) makeDir() error {
	a, err := q.wanted()
	if err != nil {
		return err
	}
	if q.r.URL.Query().Has("parents") {
		ino, err := q.makeAll(q.path)
		if err == nil {
			err = q.apply(ino, a)
		}
		if err == nil {
			err = q.c.Fsync(q.ctx, ino)
		}
		if err != nil {
			return q.about(q.path, err)
		}
		q.w.WriteHeader(nethttp.StatusCreated)
		return nil
	}
	p, err := q.target(q.path)
	if err != nil {
		return err
	}
	m, err := q.make(p.dir, syscall.S_IFDIR|0o755, a)
	if err == nil {
		err = q.permitNew(a, m)
	}
	if err == nil {
		p.attr, err = q.c.Make(p.dir, p.name, m)
	}
	if err == nil {
		err = q.apply(p.attr.Ino, a)
	}
	if err == nil {
		err = q.c.Fsync(q.ctx, p.dir)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	q.w.WriteHeader(nethttp.StatusCreated)
	return nil
}

// destination reads where MOVE and COPY lead.
func (q *request) destination() (name, path string, err error) {
	return q.to.name, q.to.path, q.to.err
}

// move answers MOVE: a rename in the file system.
func (q *request) move() error {
	name, path, err := q.destination()
	if err == nil && name != q.name {
		err = fmt.Errorf("move from %s to %s: want one file system; copy, then remove: %w", q.name, name, atoll.ErrInvalid)
	}
	if err != nil {
		return err
	}
	a, err := q.wanted()
	if err != nil {
		return err
	}
	from, err := q.there(q.path, false)
	if err == nil && from.name == "" {
		err = q.about(q.path, fs.ErrInvalid)
	}
	if err != nil {
		return err
	}
	to, err := q.target(path)
	if err != nil {
		return err
	}
	flags := uint32(0)
	if q.r.Header.Get("Overwrite") == "F" {
		flags = fs.RenameNoReplace
	}
	err = q.change(&from, func() error {
		if !from.got {
			return fs.ErrNotExist
		}
		if err := q.finishPieces(from, to); err != nil {
			return err
		}
		if err := q.apply(from.attr.Ino, a); err != nil {
			return err
		}
		if err := q.c.Fsync(q.ctx, from.attr.Ino); err != nil {
			return err
		}
		err := q.c.Rename(from.dir, from.name, to.dir, to.name, flags)
		if from.attr.Ino == to.attr.Ino { // which leaves both names
			return err
		}
		return q.releaseLocks(err)
	}, to)
	if err == nil {
		err = q.c.Fsync(q.ctx, to.dir)
	}
	if err != nil {
		return q.about(q.path, fmt.Errorf("move to /%s: %w", path, err))
	}
	q.w.WriteHeader(nethttp.StatusCreated)
	return nil
}

// delete answers DELETE.
func (q *request) delete() error {
	p, err := q.there(q.path, false)
	if err == nil && p.name == "" {
		err = q.about(q.path, fmt.Errorf("the root cannot be removed: %w", atoll.ErrInvalid))
	}
	if err == nil {
		err = q.wholeTree(p)
	}
	if err != nil {
		return err
	}
	err = q.change(&p, func() error {
		if p.got && p.attr.IsDir() && (q.dav || q.r.URL.Query().Has("all")) {
			if err := q.clear(p.attr.Ino); err != nil {
				return err
			}
		}
		if seen := q.matched(&p); seen != nil && !seen.IsDir() {
			return q.releaseLocks(changedSince(seen, q.c.UnlinkUnchanged(p.dir, p.name, seen)))
		}
		return q.releaseLocks(q.unlink(p.dir, p.name, &p.attr))
	})
	if err == nil {
		err = q.c.Fsync(q.ctx, p.dir)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	q.w.WriteHeader(nethttp.StatusNoContent)
	return nil
}

func (q *request) unlink(dir uint64, name string, a *fs.Attr) error {
	if a.IsDir() {
		return q.c.Rmdir(dir, name)
	}
	return q.c.Unlink(dir, name)
}

// clear removes what is in a directory.
func (q *request) clear(dir uint64) error {
	return q.children(dir, func(ch child) error {
		if ch.attr.IsDir() {
			if err := q.clear(ch.attr.Ino); err != nil {
				return err
			}
		}
		err := q.unlink(dir, ch.name, &ch.attr)
		if err == fs.ErrNotExist { // by someone else
			err = nil
		}
		return err
	})
}
