package http

import (
	"encoding/json"
	"fmt"
	"io"
	"mime"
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

// get answers GET and HEAD without a query.
func (q *request) get() error {
	p, err := q.there(q.path, true)
	if err != nil {
		return err
	}
	switch typeOf(p.attr.Mode) {
	case files.TypeDir:
		if forPeople(q.r) {
			return q.page(p)
		}
		return q.list()
	case files.TypeFile:
	default:
		return q.about(q.path, fmt.Errorf("is neither a file nor a directory: %w", atoll.ErrInvalid))
	}
	h := q.w.Header()
	h.Set("ETag", etag(&p.attr))
	name := path.Base(q.path)
	kind := mime.TypeByExtension(path.Ext(name))
	if kind != "" {
		h.Set("Content-Type", kind)
	}
	if !strings.HasPrefix(kind, "application/pdf") { // browsers show none in a sandbox
		h.Set("Content-Security-Policy", "sandbox")
	}
	if q.r.URL.Query().Has("download") {
		h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	}
	if strings.Contains(q.r.Header.Get("Want-Content-Digest"), "crc32c") {
		if off, n, ok := oneRange(q.r.Header.Get("Range"), p.attr.Size); ok {
			return q.piece(p, off, n)
		}
	}
	f := &reader{q: q, ino: p.attr.Ino, size: p.attr.Size, extend: func() error {
		return nethttp.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(idle))
	}}
	nethttp.ServeContent(q.w, q.r, name, time.Unix(0, p.attr.Mtime), f)
	return begun(q.about(q.path, f.err))
}

// oneRange reads a header Range that asks for one piece of a file.
func oneRange(header string, size int64) (off, n int64, ok bool) {
	text, ok := strings.CutPrefix(header, "bytes=")
	from, to, _ := strings.Cut(text, "-")
	first, err := strconv.ParseInt(from, 10, 64)
	last, err2 := strconv.ParseInt(to, 10, 64)
	if !ok || err != nil || err2 != nil || first < 0 || first > last || first >= size {
		return 0, 0, false
	}
	last = min(last, size-1)
	return first, last - first + 1, last-first < files.PieceBytes
}

// piece answers with a part of a file and its checksum, which is read before.
func (q *request) piece(p place, off, n int64) error {
	if want := q.r.Header.Get("If-Match"); want != "" && want != etag(&p.attr) {
		return q.about(q.path, fmt.Errorf("was changed meanwhile: %w", atoll.ErrConflict))
	}
	buf, err := q.buffer(int(n))
	if err != nil {
		return err
	}
	got, err := q.c.Read(q.ctx, p.attr.Ino, buf, off)
	if err == nil && got < len(buf) {
		err = fmt.Errorf("became shorter meanwhile: %w", atoll.ErrConflict)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	h := q.w.Header()
	h.Set("Content-Digest", files.Digest(files.Sum(buf)))
	h.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, off+n-1, p.attr.Size))
	h.Set("Content-Length", strconv.FormatInt(n, 10))
	if h.Get("Content-Type") == "" {
		h.Set("Content-Type", "application/octet-stream")
	}
	if err := nethttp.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(idle)); err != nil {
		return err
	}
	q.w.WriteHeader(nethttp.StatusPartialContent)
	return begun(q.sendBuffer(buf))
}

// reader is a file for ServeContent. It reads ahead.
type reader struct {
	q      *request
	ino    uint64
	size   int64
	off    int64
	buf    []byte // that was read and not asked for
	room   []byte
	extend func() error // lets the answer go on for a while
	err    error
}

// readAhead is how much is read at once.
const readAhead = 1 << 20

// Read implements io.Reader.
func (f *reader) Read(p []byte) (int, error) {
	if len(f.buf) == 0 {
		if f.off >= f.size {
			return 0, io.EOF
		}
		if f.room == nil {
			f.room = f.q.streamBuffer(min(f.size, readAhead))
		}
		n, err := f.q.c.Read(f.q.ctx, f.ino, f.room[:min(int64(len(f.room)), f.size-f.off)], f.off)
		if err == nil && n == 0 {
			err = fmt.Errorf("became shorter meanwhile: %w", atoll.ErrConflict)
		}
		if err == nil {
			err = f.extend()
		}
		if err != nil {
			f.err = err
			return 0, err
		}
		f.buf = f.room[:n]
	}
	n := copy(p, f.buf)
	f.buf = f.buf[n:]
	f.off += int64(n)
	return n, nil
}

// Seek implements io.Seeker.
func (f *reader) Seek(off int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		off += f.off
	case io.SeekEnd:
		off += f.size
	}
	f.off, f.buf = off, nil
	return off, nil
}

// answer sends a JSON object.
func (q *request) answer(v any) error {
	q.w.Header().Set("Content-Type", "application/json")
	return begun(json.NewEncoder(q.w).Encode(v))
}

func (q *request) stat() error {
	p, err := q.there(q.path, q.r.URL.Query().Get("stat") == "follow")
	if err != nil {
		return err
	}
	e, err := q.entry("", &p.attr)
	if err != nil {
		return q.about(q.path, err)
	}
	return q.answer(e)
}

// lines sends JSON objects, one a line, and at last that these were all.
type lines struct {
	q   *request
	enc *json.Encoder
	n   int
}

func (q *request) lines() *lines {
	q.w.Header().Set("Content-Type", "application/jsonl")
	return &lines{q: q, enc: json.NewEncoder(q.w)}
}

func (l *lines) send(v any) error {
	l.n++
	return l.write("v", v)
}

// write gives each line its own time: it may have taken long to find.
func (l *lines) write(key string, v any) error {
	if err := nethttp.NewResponseController(l.q.w).SetWriteDeadline(time.Now().Add(idle)); err != nil {
		return begun(err)
	}
	return begun(l.enc.Encode(map[string]any{key: v}))
}

// end is for the error of what was sent, if there was one.
func (l *lines) end(err error) error {
	if err == nil {
		return l.write("done", true)
	}
	if l.n > 0 {
		return begun(err)
	}
	return err
}

// list sends the entries of a directory, or of all below it.
func (q *request) list() error {
	p, err := q.there(q.path, true)
	if err == nil && !p.attr.IsDir() {
		err = q.about(q.path, fs.ErrNotDir)
	}
	if err != nil {
		return err
	}
	out := q.lines()
	deep := q.r.URL.Query().Get("list") == "all"
	return out.end(q.about(q.path, q.walk(p.attr.Ino, "", deep, func(path string, a *fs.Attr) error {
		e, err := q.entry(path, a)
		if err != nil {
			return err
		}
		return out.send(e)
	})))
}

// walk calls fn for what is in a directory, with deep also in those below it.
func (q *request) walk(dir uint64, prefix string, deep bool, fn func(path string, a *fs.Attr) error) error {
	return q.children(dir, func(ch child) error {
		if err := fn(prefix+ch.name, &ch.attr); err != nil || !deep || !ch.attr.IsDir() {
			return err
		}
		return q.walk(ch.attr.Ino, prefix+ch.name+"/", deep, fn)
	})
}

// usage tells what a tree takes. File systems that keep no totals are added up; a file
// with several names counts once.
func (q *request) usage() error {
	p, err := q.there(q.path, true)
	if err != nil {
		return err
	}
	if p.attr.IsDir() {
		t, err := q.c.Usage(q.ctx, p.attr.Ino)
		if err == nil {
			return q.answer(files.Usage{Files: t.Files, Dirs: t.Dirs, Size: t.Size, Bytes: t.Bytes})
		} else if err != fs.ErrUnsupported {
			return q.about(q.path, err)
		}
	}
	var u files.Usage
	seen := map[uint64]bool{}
	add := func(_ string, a *fs.Attr) error {
		switch {
		case a.IsDir():
			u.Dirs++
			return nil
		case a.Nlink > 1 && seen[a.Ino]:
			return nil
		case a.Nlink > 1:
			seen[a.Ino] = true
		}
		u.Files++
		u.Bytes += a.Blocks * 512
		if a.Mode&syscall.S_IFMT == syscall.S_IFREG {
			u.Size += a.Size
		}
		return nil
	}
	if !p.attr.IsDir() {
		err = add("", &p.attr)
	} else {
		err = q.walk(p.attr.Ino, "", true, add)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	return q.answer(u)
}

// sums reads a file and sends the checksum of each piece.
func (q *request) sums() error {
	p, err := q.there(q.path, true)
	if err != nil {
		return err
	}
	buf := q.streamBuffer(readAhead) // its size divides that of a piece
	list := []uint32{}
	for off := int64(0); off < p.attr.Size; off += int64(len(buf)) {
		n, err := q.c.Read(q.ctx, p.attr.Ino, buf, off)
		if err != nil {
			return q.about(q.path, err)
		}
		if off%files.PieceBytes == 0 {
			list = append(list, 0)
		}
		list[len(list)-1] = files.Extend(list[len(list)-1], buf[:n])
	}
	return q.answer(list)
}
