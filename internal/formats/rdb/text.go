package rdb

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// These bytes begin the lengths and strings that do not use a 6-bit length.
const (
	length14  = 0x40
	length32  = 0x80
	length64  = 0x81
	textInt8  = 0xc0
	textInt16 = 0xc1
	textInt32 = 0xc2
	textLZF   = 0xc3
)

const (
	lzfHistory = 8 << 10  // A back reference reaches at most this far.
	lzfStep    = 32 << 10 // Each step decompresses about this many bytes.
)

func (r *Reader) length() uint64 { return r.lengthFrom(r.file.byte()) }

func (r *Reader) lengthFrom(first byte) uint64 {
	switch {
	case first < length14:
		return uint64(first)
	case first < length32:
		return uint64(first-length14)<<8 | uint64(r.file.byte())
	case first == length32:
		return uint64(binary.BigEndian.Uint32(r.file.take(4)))
	case first == length64:
		return binary.BigEndian.Uint64(r.file.take(8))
	}
	r.damaged("byte %#x does not begin a length", first)
	return 0
}

// count reads a length that is a number of things.
func (r *Reader) count() int64 {
	n := r.length()
	if n > math.MaxInt64/2 {
		r.damaged("a count of %d", n)
		return 0
	}
	return int64(n)
}

// text is the string that is being read, whatever its encoding.
type text struct {
	r      *Reader
	left   int64 // left counts the bytes that next has yet to return.
	direct bool  // The string is stored without any encoding.
	packed int64 // packed counts the compressed bytes that are still unread.
	// window holds decoded bytes. window[:given] is the LZF history, and the rest is not yet returned.
	window []byte
	given  int
}

// open begins the next string.
func (r *Reader) open() *text {
	t := &r.text
	*t = text{r: r, window: t.window[:0]}
	switch first := r.file.byte(); first {
	case textInt8:
		t.setInt(int64(int8(r.file.byte())))
	case textInt16:
		t.setInt(int64(int16(r.file.uint16())))
	case textInt32:
		t.setInt(int64(int32(r.file.uint32())))
	case textLZF:
		t.packed, t.left = r.count(), r.count()
		if t.left == 0 {
			r.damaged("an empty compressed string")
		}
	default:
		t.direct, t.left = true, int64(min(r.lengthFrom(first), math.MaxInt64))
	}
	return t
}

func (t *text) setInt(n int64) {
	t.window = strconv.AppendInt(t.window, n, 10)
	t.left = int64(len(t.window))
}

// next returns between 1 and n more bytes, or none after an error. Some must be left.
func (t *text) next(n int64) (p []byte) {
	if t.direct {
		p = t.r.file.some(min(n, t.left))
	} else {
		if t.given == len(t.window) {
			t.decompress()
		}
		if t.r.err != nil {
			return nil
		}
		p = t.window[t.given:]
		p = p[:min(n, int64(len(p)))]
		t.given += len(p)
	}
	t.left -= int64(len(p))
	return p
}

// decompress decodes more of an LZF string. That is a sequence of:
//
//	000 n:5 bytes             n+1 literal bytes
//	n:3 high:5 [more:8] low:8 n+2 bytes from high:low+1 back; more is added to an n of 7
func (t *text) decompress() {
	in, w := &t.r.file, t.window
	if len(w) > lzfHistory {
		w = w[:copy(w, w[len(w)-lzfHistory:])]
	}
	t.given = len(w)
	for t.packed > 0 && len(w)-t.given < lzfStep && t.r.err == nil {
		control := int(in.byte())
		n := control >> 5
		if n == 0 {
			w = append(w, in.take(control+1)...)
			t.packed -= int64(control + 2)
			continue
		}
		t.packed -= 2
		if n == 7 {
			n += int(in.byte())
			t.packed--
		}
		from := len(w) - (control&0x1f<<8 | int(in.byte())) - 1
		if from < 0 {
			t.r.damaged("a compressed string refers to bytes before its start")
			break
		}
		for n += 2; n > 0; { // the source may overlap what is written
			step := min(n, len(w)-from)
			w = append(w, w[from:from+step]...)
			n -= step
		}
	}
	t.window = w
	t.r.inflated += int64(len(w) - t.given)
	if t.r.maxInflated > 0 && t.r.inflated > t.r.maxInflated {
		t.r.fail(fmt.Errorf("it decompresses to more than %s: %w", atoll.FormatSize(t.r.maxInflated), atoll.ErrTooLarge))
	}
	if made := int64(len(w) - t.given); t.packed < 0 || made > t.left || (t.packed == 0) != (made == t.left) {
		t.r.damaged("a compressed string does not have the size that it announces")
	}
}

// Read implements io.Reader.
func (t *text) Read(p []byte) (int, error) {
	if t.left == 0 || t.r.err != nil {
		return 0, io.EOF
	}
	return copy(p, t.next(int64(len(p)))), nil
}

// appendTo appends the next n bytes to dst.
func (t *text) appendTo(dst []byte, n int64) []byte {
	for n > 0 && t.r.err == nil {
		p := t.next(n)
		dst = append(t.r.grow(dst, len(p)), p...)
		n -= int64(len(p))
	}
	return dst
}

// string reads a whole string into the memory of buf.
func (r *Reader) string(buf []byte) []byte {
	t := r.open()
	buf = reuse(buf)
	if !r.fits(buf, uint64(t.left)) {
		return buf
	}
	return t.appendTo(buf, t.left)
}

// skipString passes over a string.
func (r *Reader) skipString() {
	for t := r.open(); t.left > 0 && r.err == nil; {
		t.next(t.left)
	}
}
