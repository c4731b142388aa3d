package lua

import "math"

// This file implements cmsgpack, with all MessagePack types except binary and extensions.

const (
	// maxPackDepth is the depth at which tables are packed as nil, which ends cycles.
	maxPackDepth = 16
	// maxDataDepth limits arrays and maps inside one another, in MessagePack and JSON.
	maxDataDepth = 10000
)

// These tags begin encoded values. The tags for larger sizes follow the 8-bit or 16-bit one.
const (
	packFixMap    = 0x80
	packFixArray  = 0x90
	packFixString = 0xa0
	packNil       = 0xc0
	packFalse     = 0xc2
	packTrue      = 0xc3
	packFloat32   = 0xca
	packFloat64   = 0xcb
	packUint8     = 0xcc
	packInt8      = 0xd0
	packString8   = 0xd9
	packArray16   = 0xdc
	packMap16     = 0xde
	packNegative  = 0xe0
)

func (s *State) openMessagePack() {
	lib := s.library("cmsgpack", []Entry{
		{"pack", messagePack},
		{"unpack", func(s *State) int { return s.unpackMessages(0, 0) }},
		{"unpack_one", func(s *State) int { return s.unpackMessages(1, s.optionalLong(2, 0)) }},
		{"unpack_limit", func(s *State) int { return s.unpackMessages(s.longArg(2), s.optionalLong(3, 0)) }},
	})
	s.SetField(lib, "_NAME", s.String("cmsgpack"))
	s.SetField(lib, "_VERSION", s.String("lua-cmsgpack 0.4.0"))
}

func messagePack(s *State) int {
	s.argCheck(s.ArgCount() > 0, 0, "MessagePack pack needs input.")
	p := packer{buffer{s: s}}
	for i := 1; i <= s.ArgCount(); i++ {
		p.value(s.Arg(i), 0)
	}
	return s.Return(p.finish())
}

type packer struct{ buffer }

func (p *packer) tagged(tag byte, u uint64, size int) {
	p.addByte(tag)
	p.addInteger(u, size, true)
}

func (p *packer) value(v Value, depth int) {
	p.s.Poll()
	switch x := v.ref.(type) {
	case trueTag:
		p.addByte(packTrue)
	case falseTag:
		p.addByte(packFalse)
	case numberTag:
		p.number(v.num)
	case *str:
		if n := len(x.text); 32 <= n && n <= math.MaxUint8 {
			p.tagged(packString8, uint64(n), 1)
		} else {
			p.header(n, packFixString, 32, packString8+1)
		}
		p.add(x.text)
	case *Table:
		p.table(x, depth)
	default:
		p.addByte(packNil)
	}
}

// header adds a length: within the first byte if it is less than fixLimit, or else in 16 or 32 bits.
func (p *packer) header(n int, fixTag byte, fixLimit int, tag16 byte) {
	switch {
	case n < fixLimit:
		p.addByte(fixTag | byte(n))
	case n <= math.MaxUint16:
		p.tagged(tag16, uint64(n), 2)
	default:
		p.tagged(tag16+1, uint64(n), 4)
	}
}

func (p *packer) number(f float64) {
	i := Truncate(f)
	switch {
	case float64(i) != f && float64(float32(f)) == f:
		p.tagged(packFloat32, uint64(math.Float32bits(float32(f))), 4)
	case float64(i) != f:
		p.tagged(packFloat64, math.Float64bits(f), 8)
	case -32 <= i && i <= math.MaxInt8:
		p.addByte(byte(i))
	default:
		tag, size := byte(packUint8), 1
		if i < 0 {
			tag = packInt8
		}
		for i < 0 && signed(uint64(i), size) != i || i > 0 && i>>(8*size) != 0 {
			tag, size = tag+1, 2*size
		}
		p.tagged(tag, uint64(i), size)
	}
}

func (p *packer) table(t *Table, depth int) {
	if depth == maxPackDepth {
		p.addByte(packNil)
		return
	}
	count, last := t.arrayExtent()
	if last == float64(count) {
		p.header(count, packFixArray, 16, packArray16)
		for i := 1; i <= count; i++ {
			p.value(t.At(i), depth+1)
		}
		return
	}
	p.header(count, packFixMap, 16, packMap16)
	for key, value := range t.All {
		p.value(key, depth+1)
		p.value(value, depth+1)
	}
}

// arrayExtent returns the number of keys and the largest one, which is -1 unless all are positive integers.
func (t *Table) arrayExtent() (count int, last float64) {
	for key := range t.All {
		count++
		if key.num < 1 || key.num != math.Floor(key.num) {
			last = -1
		} else if last >= 0 {
			last = max(last, key.num)
		}
	}
	return count, last
}

// unpackMessages returns up to limit values from an offset, after the offset of the next value or
// -1. If both are 0, it returns all values and no offset.
func (s *State) unpackMessages(limit, offset int) int {
	data, all := s.stringArg(1), limit == 0 && offset == 0
	if offset < 0 || limit < 0 {
		s.Errorf("Invalid request to unpack with offset of %d and limit of %d.", int32(offset), len(data))
	}
	if offset > len(data) {
		s.Errorf("Start offset %d greater than input length %d.", int32(offset), len(data))
	}
	u, args := unpacker{s, data[offset:]}, s.ArgCount()
	if !all {
		s.Push(Int(-1))
	}
	for n := 0; u.rest != "" && (all || n < limit); n++ {
		if n == maxResults {
			u.failOverflow()
		}
		s.Push(u.value(0))
	}
	if !all && u.rest != "" {
		s.args()[args] = Int(len(data) - len(u.rest))
	}
	return s.ArgCount() - args
}

type unpacker struct {
	s    *State
	rest string
}

func (u *unpacker) failOverflow() {
	u.s.Errorf("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
}

func (u *unpacker) take(n int) (data string) {
	if n > len(u.rest) {
		u.s.Errorf("Missing bytes in input.")
	}
	data, u.rest = u.rest[:n], u.rest[n:]
	return data
}

func (u *unpacker) integer(size int) uint64 { return readInteger(u.take(size), true) }

func (u *unpacker) value(depth int) Value {
	u.s.Poll()
	if depth > maxDataDepth {
		u.failOverflow()
	}
	switch tag := int(u.integer(1)); {
	case tag < packFixMap || tag >= packNegative:
		return Int(int(int8(tag)))
	case tag < packFixString:
		return u.table(tag&15, tag < packFixArray, depth)
	case tag < packNil:
		return u.s.String(u.take(tag & 31))
	case tag == packNil:
		return Value{}
	case tag == packFalse || tag == packTrue:
		return Bool(tag == packTrue)
	case tag == packFloat32:
		return Number(decodeField('f', u.integer(4), 4))
	case tag == packFloat64:
		return Number(decodeField('d', u.integer(8), 8))
	case packUint8 <= tag && tag < packInt8: // Redis reads 64 bits as signed
		return Number(float64(int64(u.integer(1 << (tag - packUint8)))))
	case packInt8 <= tag && tag < packInt8+4:
		size := 1 << (tag - packInt8)
		return Number(float64(signed(u.integer(size), size)))
	case packString8 <= tag && tag < packArray16:
		return u.s.String(u.take(int(u.integer(1 << (tag - packString8)))))
	case tag >= packArray16:
		return u.table(int(u.integer(2<<(tag&1))), tag >= packMap16, depth)
	}
	u.s.Errorf("Bad data format in input.")
	return Value{}
}

// table grows with what the data holds, not with the length that it announces.
func (u *unpacker) table(n int, isMap bool, depth int) Value {
	s := u.s
	t := s.NewTable(0, 0)
	s.Push(t.Value())
	for i := 1; i <= n; i++ {
		key := Int(i)
		if isMap {
			key = u.value(depth + 1)
		}
		s.Push(key)
		s.Push(u.value(depth + 1))
		s.storePair(t)
	}
	return s.Pop()
}

// storePair moves a key and a value from the stack, where they count as reachable, into a table.
func (s *State) storePair(t *Table) {
	th := s.thread
	s.Set(t, th.stack[th.top-2], th.stack[th.top-1])
	th.top -= 2
}
