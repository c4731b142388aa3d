package rdb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	bufferSize = 256 << 10
	// largeElement is the size above which memory is announced (Reader.Reserve) and not kept.
	largeElement = 1 << 20
)

var crcTable = crc64.MakeTable(0x95ac9329ac4bc9b5)

// checksum continues Redis's CRC-64, which lacks the inversions of Go's.
func checksum(crc uint64, p []byte) uint64 { return ^crc64.Update(^crc, crcTable, p) }

// input is a buffered source of bytes: the file, or a container inside one of its strings. After
// the Reader's first error it yields zeros, so callers check only where they loop or emit.
type input struct {
	r      *Reader
	source io.Reader // source is nil if buf holds all the input.
	buf    []byte
	pos    int   // pos is the read position in buf.
	start  int64 // start is the offset of buf in the input.

	summing bool
	crc     uint64 // crc covers the bytes before buf.
}

func (in *input) offset() int64 { return in.start + int64(in.pos) }

// sum returns the checksum of all that was taken.
func (in *input) sum() uint64 { return checksum(in.crc, in.buf[:in.pos]) }

// has reports whether n more bytes, at most the buffer's capacity, can be taken. It waits for no
// more than those. The end of the input is no error here.
func (in *input) has(n int) bool {
	if len(in.buf)-in.pos >= n {
		return true
	}
	if in.source == nil || in.r.err != nil {
		return false
	}
	if in.summing {
		in.crc = in.sum()
	}
	in.start += int64(in.pos)
	in.buf, in.pos = in.buf[:copy(in.buf, in.buf[in.pos:])], 0
	for len(in.buf) < n {
		got, err := in.source.Read(in.buf[len(in.buf):cap(in.buf)])
		in.buf = in.buf[:len(in.buf)+got]
		if err != nil {
			if !errors.Is(err, io.EOF) {
				in.r.fail(err)
			}
			break
		}
	}
	return len(in.buf) >= n
}

// need is like has, but fails the Reader if the bytes are missing.
func (in *input) need(n int) bool {
	if in.has(n) {
		return true
	}
	if in != &in.r.file {
		in.r.damaged("a packed value ends early")
	} else {
		in.pos = len(in.buf)
		in.r.damaged("the data is truncated")
	}
	return false
}

// take returns the next n bytes, which are valid until the next call. n must be small.
func (in *input) take(n int) []byte {
	if len(in.buf)-in.pos < n && !in.need(n) {
		return make([]byte, n)
	}
	in.pos += n
	return in.buf[in.pos-n : in.pos]
}

// some returns between 1 and n of the next bytes, or none after an error.
func (in *input) some(n int64) []byte {
	if !in.need(1) {
		return nil
	}
	return in.take(int(min(n, int64(len(in.buf)-in.pos))))
}

func (in *input) byte() byte     { return in.take(1)[0] }
func (in *input) uint16() uint16 { return binary.LittleEndian.Uint16(in.take(2)) }
func (in *input) uint32() uint32 { return binary.LittleEndian.Uint32(in.take(4)) }
func (in *input) uint64() uint64 { return binary.LittleEndian.Uint64(in.take(8)) }

func (in *input) int24() int64 {
	p := in.take(3)
	return int64(p[0]) | int64(p[1])<<8 | int64(int8(p[2]))<<16
}

// appendBytes appends the next n bytes to dst.
func (in *input) appendBytes(dst []byte, n uint64) []byte {
	if !in.r.fits(dst, n) {
		return dst
	}
	for left := int64(n); left > 0 && in.r.err == nil; {
		p := in.some(left)
		dst = append(in.r.grow(dst, len(p)), p...)
		left -= int64(len(p))
	}
	return dst
}

// fits reports whether an element may grow by n bytes, and fails if not.
func (r *Reader) fits(element []byte, n uint64) bool {
	if n > MaxElement || uint64(len(element))+n > MaxElement {
		r.fail(fmt.Errorf("an element announces %d bytes, and the limit is %s: %w", n, atoll.FormatSize(MaxElement), atoll.ErrTooLarge))
	}
	return r.err == nil
}

// grow extends an element's capacity to hold n more bytes.
func (r *Reader) grow(element []byte, n int) []byte {
	if cap(element)-len(element) >= n {
		return element
	}
	if len(element)+n > largeElement {
		n = max(n, len(element)/2)
		if r.Reserve != nil {
			r.fail(r.Reserve(int64(len(element) + n)))
		}
	}
	return slices.Grow(element, n)
}

// reuse returns an empty buffer in the memory of one that is not needed any more, unless that is large.
func reuse(p []byte) []byte {
	if p == nil || cap(p) > largeElement {
		return []byte{}
	}
	return p[:0]
}
