package http

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// The primary of a copy's destination reads the source from its primary in one response.
//
//	request   GET /fs/NAME:/PATH?stat&labels with Atoll-Tree: 1; the query may add follow, shallow and move
//	response  Atoll-Tree: 2; the body is a node
//
//	node       inode number (64 bits), mode, links, user, group, device (32 each),
//	           size, mtime, ctime (64 each); then one of the following, or nothing for a
//	           special file and for an inode with several links that was sent before
//	symlink    string: the target
//	file       list of { offset (64), length (32), data }, xattrs, object
//	directory  list of { string: the name, node } unless shallow, xattrs, object
//	xattrs     list of { string: the name, string: the value }
//	object     change stamp (64), implicit (8), string: the S3 label
//	list       the byte 1 before each item, the byte 0 at the end
//	string     length (32), at most 64 KiB; bytes
//
// All numbers are big-endian. TLS between the servers protects the bytes.
const (
	headerTree  = "Atoll-Tree"
	treeRequest = "1"
	treeVersion = "2"

	maxTreeString = fs.MaxAttrValue
)

type treeNode struct {
	Ino                         uint64
	Mode, Nlink, UID, GID, Rdev uint32
	Size, Mtime, Ctime          int64
}

type treeExtent struct {
	Off int64
	Len uint32
}

// treeWriter encodes a source.
type treeWriter struct {
	w       io.Writer
	from    source
	shallow bool
	sent    map[uint64]bool // The keys are the inodes with several links.
}

// put writes values of fixed size, and strings.
func (t *treeWriter) put(values ...any) (err error) {
	var out []byte
	for _, v := range values {
		if s, ok := v.(string); ok {
			out = append(binary.BigEndian.AppendUint32(out, uint32(len(s))), s...)
		} else if out, err = binary.Append(out, binary.BigEndian, v); err != nil {
			return err
		}
	}
	_, err = t.w.Write(out)
	return err
}

// endList takes the result of writing a list's items.
func (t *treeWriter) endList(err error) error {
	if err != nil {
		return err
	}
	return t.put(false)
}

func (t *treeWriter) node(a *fs.Attr) error {
	err := t.put(treeNode{a.Ino, a.Mode, a.Nlink, a.UID, a.GID, a.Rdev, a.Size, a.Mtime, a.Ctime})
	if err != nil || t.sent[a.Ino] {
		return err
	}
	if a.Nlink > 1 && !a.IsDir() {
		t.sent[a.Ino] = true
	}
	switch typeOf(a.Mode) {
	case files.TypeOther:
		return nil
	case files.TypeSymlink:
		target, err := t.from.target(a)
		if err != nil {
			return err
		}
		return t.put(target)
	}
	o, err := t.from.object(a, func() error { return t.contents(a) })
	if err != nil {
		return err
	}
	return t.put(o.Stamp, o.Implicit, o.Label)
}

// contents writes a file's data or a directory's children, and the extended attributes.
func (t *treeWriter) contents(a *fs.Attr) (err error) {
	switch {
	case !a.IsDir():
		err = t.endList(t.from.data(a, t.extent))
	case !t.shallow:
		err = t.endList(t.from.children(a.Ino, t.child))
	}
	if err != nil {
		return err
	}
	return t.endList(t.from.xattrs(a.Ino, func(name string, value []byte) error { return t.put(true, name, string(value)) }))
}

func (t *treeWriter) extent(off int64, p []byte) error {
	err := t.put(true, treeExtent{off, uint32(len(p))})
	if err == nil {
		_, err = t.w.Write(p)
	}
	return err
}

func (t *treeWriter) child(ch child) error {
	if err := t.put(true, ch.name); err != nil {
		return err
	}
	return t.node(&ch.attr)
}

// treeReader is the source that decodes a treeWriter's output.
type treeReader struct {
	r    *bufio.Reader
	root fs.Attr
	buf  []byte // The caller sets buf before it reads data.
}

func newTreeReader(r io.Reader) (t *treeReader, err error) {
	t = &treeReader{r: bufio.NewReader(r)}
	t.root, err = t.node()
	return t, err
}

// get fills a byte slice or a value of fixed size.
func (t *treeReader) get(v any) (err error) {
	if p, ok := v.([]byte); ok {
		_, err = io.ReadFull(t.r, p)
	} else {
		err = binary.Read(t.r, binary.BigEndian, v)
	}
	if err != nil {
		return fmt.Errorf("the source's primary stopped sending, and its log may say why: %v: %w", err, atoll.ErrUnreachable)
	}
	return nil
}

func (t *treeReader) text() (string, error) {
	var n uint32
	if err := t.get(&n); err != nil {
		return "", err
	}
	if n > maxTreeString {
		return "", fmt.Errorf("the source's primary sent a string of %d bytes: %w", n, atoll.ErrCorrupt)
	}
	p := make([]byte, n)
	err := t.get(p)
	return string(p), err
}

// list calls item to read each item of a list.
func (t *treeReader) list(item func() error) error {
	for {
		var more bool
		if err := t.get(&more); err != nil || !more {
			return err
		}
		if err := item(); err != nil {
			return err
		}
	}
}

func (t *treeReader) node() (fs.Attr, error) {
	var n treeNode
	err := t.get(&n)
	return fs.Attr{Ino: n.Ino, Mode: n.Mode, Nlink: n.Nlink, UID: n.UID, GID: n.GID, Rdev: n.Rdev, Size: n.Size, Mtime: n.Mtime, Ctime: n.Ctime}, err
}

func (t *treeReader) object(a *fs.Attr, read func() error) (o fs.Object, err error) {
	if err := read(); err != nil {
		return o, err
	}
	if err := cmp.Or(t.get(&o.Stamp), t.get(&o.Implicit)); err != nil {
		return o, err
	}
	o.Implicit = o.Implicit && a.IsDir()
	o.Label, err = t.text()
	return o, err
}

func (t *treeReader) target(*fs.Attr) (string, error) { return t.text() }

func (t *treeReader) data(_ *fs.Attr, fn func(off int64, p []byte) error) error {
	return t.list(func() error {
		var e treeExtent
		err := t.get(&e)
		for err == nil && e.Len > 0 {
			p := t.buf[:min(e.Len, uint32(len(t.buf)))]
			if err = t.get(p); err == nil {
				err = fn(e.Off, p)
			}
			e.Off, e.Len = e.Off+int64(len(p)), e.Len-uint32(len(p))
		}
		return err
	})
}

func (t *treeReader) children(_ uint64, fn func(child) error) error {
	return t.list(func() error {
		name, err := t.text()
		if err != nil {
			return err
		}
		attr, err := t.node()
		if err != nil {
			return err
		}
		return fn(child{name, attr})
	})
}

func (t *treeReader) xattrs(_ uint64, fn func(name string, value []byte) error) error {
	return t.list(func() error {
		name, err := t.text()
		if err != nil {
			return err
		}
		value, err := t.text()
		if err != nil {
			return err
		}
		return fn(name, []byte(value))
	})
}
