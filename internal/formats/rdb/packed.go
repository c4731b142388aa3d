package rdb

import (
	"encoding/binary"
	"strconv"
)

// Small collections, and the nodes of lists and streams, are containers inside a string:
//
//	listpack = bytes:4 count:2 (head data backward-length)… 0xff
//	ziplist  = bytes:4 tail:4 count:2 (previous-length head data)… 0xff
//	intset   = width:4 count:4 integer…
//	zipmap   = count:1 (length name length free:1 value free-bytes)… 0xff
type container byte

const (
	listpack container = iota
	ziplist
	intset
	zipmap
)

const (
	packedEnd    = 0xff
	manyEntries  = 0xffff // A listpack or ziplist stores this count if the real one does not fit.
	longPrevious = 0xfe   // in a ziplist or zipmap, a length of four bytes follows
	packedBuffer = 32 << 10
)

// packed is the container that is being read.
type packed struct {
	input
	format container
	size   int64
	count  int64 // count is the declared number of entries, or -1 if unknown.
	taken  int64
	width  uint32 // width is the size of an intset's integers in bytes.
}

// unpack begins the container in the next string.
func (r *Reader) unpack(format container) *packed {
	t, p := r.open(), &r.packed
	buf := p.buf[:0]
	if want := int(min(t.left+16, packedBuffer)); cap(buf) < max(want, 16) {
		buf = make([]byte, 0, max(want, 16))
	}
	*p = packed{input: input{r: r, source: t, buf: buf}, format: format, size: t.left, count: -1}
	switch format {
	case listpack, ziplist:
		if size := int64(p.uint32()); size != p.size {
			r.damaged("a packed value of %d bytes announces %d", p.size, size)
		}
		if format == ziplist {
			p.uint32()
		}
		if n := p.uint16(); n != manyEntries {
			p.count = int64(n)
		}
	case intset:
		p.width, p.count = p.uint32(), int64(p.uint32())
		if p.width != 2 && p.width != 4 && p.width != 8 {
			r.damaged("a set of integers of %d bytes", p.width)
		}
	case zipmap:
		p.byte()
	}
	return p
}

// more reports whether there is another entry. At the end it checks the container's size and count.
func (p *packed) more() bool {
	if p.format == intset {
		if p.taken < p.count {
			return p.r.err == nil
		}
	} else if !p.need(1) || p.buf[p.pos] != packedEnd {
		return p.r.err == nil
	} else {
		p.pos++
	}
	if p.offset() != p.size || p.count >= 0 && p.count != p.taken {
		p.r.damaged("a packed value ends after %d entries and %d bytes, but announces %d and %d", p.taken, p.offset(), p.count, p.size)
	}
	return false
}

// next appends the text of the next entry to dst.
func (p *packed) next(dst []byte) []byte {
	dst, n, isInt := p.entry(dst)
	if isInt {
		return strconv.AppendInt(p.r.grow(dst, 20), n, 10)
	}
	return dst
}

// integer reads an entry that must be an integer.
func (p *packed) integer() int64 {
	digits, n, isInt := p.entry(nil)
	if isInt {
		return n
	}
	n, err := strconv.ParseInt(string(digits), 10, 64)
	if err != nil {
		p.r.damaged("%.40q is not an integer", digits)
	}
	return n
}

// entry reads an integer, or appends a string to dst.
func (p *packed) entry(dst []byte) (_ []byte, n int64, isInt bool) {
	p.taken++
	switch p.format {
	case listpack:
		from := p.offset()
		dst, n, isInt = p.listpackEntry(dst)
		p.skipBackwardLength(int(p.offset() - from))
		return dst, n, isInt
	case ziplist:
		return p.ziplistEntry(dst)
	case intset:
		return dst, p.signed(int(p.width)), true
	}
	return p.zipmapEntry(dst), 0, false
}

func (p *packed) signed(bytes int) int64 {
	switch bytes {
	case 1:
		return int64(int8(p.byte()))
	case 2:
		return int64(int16(p.uint16()))
	case 3:
		return p.int24()
	case 4:
		return int64(int32(p.uint32()))
	}
	return int64(p.uint64())
}

func (p *packed) listpackEntry(dst []byte) (_ []byte, n int64, isInt bool) {
	switch head := p.byte(); {
	case head < 0x80:
		return dst, int64(head), true
	case head < 0xc0:
		return p.appendBytes(dst, uint64(head&0x3f)), 0, false
	case head < 0xe0: // The entry is a signed 13-bit integer.
		return dst, int64(int16(uint16(head)<<11|uint16(p.byte())<<3) >> 3), true
	case head < 0xf0:
		return p.appendBytes(dst, uint64(head&0x0f)<<8|uint64(p.byte())), 0, false
	case head == 0xf0:
		return p.appendBytes(dst, uint64(p.uint32())), 0, false
	case head <= 0xf4:
		return dst, p.signed([]int{2, 3, 4, 8}[head-0xf1]), true
	default:
		p.r.damaged("byte %#x does not begin a listpack entry", head)
		return dst, 0, true
	}
}

// backwardLength returns how many bytes follow a listpack entry of n bytes, to encode that length in groups of seven
// bits. All limits but the first are one lower than the bits would allow, so the first group of 2^14-1, 2^21-1 and
// 2^28-1 is zero. Redis 8.8 and Valkey 9.1 omit that group, and neither generation reads the other's entries of these
// sizes.
func backwardLength(n int) int {
	switch {
	case n < 1<<7:
		return 1
	case n < 1<<14-1:
		return 2
	case n < 1<<21-1:
		return 3
	case n < 1<<28-1:
		return 4
	}
	return 5
}

// skipBackwardLength passes over the length behind an entry of n bytes, in either form.
func (p *packed) skipBackwardLength(n int) {
	groups := backwardLength(n)
	if first := p.byte(); first != 0 && n>>(7*(groups-1)) == 0 {
		groups--
	}
	p.take(max(groups-1, 0))
}

func (p *packed) ziplistEntry(dst []byte) (_ []byte, n int64, isInt bool) {
	switch p.byte() {
	case longPrevious:
		p.uint32()
	case packedEnd:
		p.r.damaged("a ziplist lacks an entry")
	}
	switch head := p.byte(); {
	case head < 0x40:
		return p.appendBytes(dst, uint64(head)), 0, false
	case head < 0x80:
		return p.appendBytes(dst, uint64(head&0x3f)<<8|uint64(p.byte())), 0, false
	case head == 0x80:
		return p.appendBytes(dst, uint64(binary.BigEndian.Uint32(p.take(4)))), 0, false
	case head == 0xc0:
		n = p.signed(2)
	case head == 0xd0:
		n = p.signed(4)
	case head == 0xe0:
		n = p.signed(8)
	case head == 0xf0:
		n = p.signed(3)
	case head == 0xfe:
		n = p.signed(1)
	case head > 0xf0 && head < 0xfe:
		n = int64(head - 0xf1)
	default:
		p.r.damaged("byte %#x does not begin a ziplist entry", head)
	}
	return dst, n, true
}

func (p *packed) zipmapEntry(dst []byte) []byte {
	size := uint64(p.byte())
	switch size {
	case longPrevious:
		size = uint64(p.uint32())
	case packedEnd:
		p.r.damaged("a zipmap lacks a value")
	}
	var free byte
	if isValue := p.taken%2 == 0; isValue {
		free = p.byte()
	}
	dst = p.appendBytes(dst, size)
	p.appendBytes(nil, uint64(free))
	return dst
}
