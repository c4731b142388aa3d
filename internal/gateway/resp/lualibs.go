package resp

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"math/bits"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// The libraries that Redis gives scripts: cjson, bit, struct and cmsgpack.

// jsonNull is what cjson has for null.
type jsonNull struct{}

func jsonLibrary() map[string]lua.LGFunction {
	keep := func(*lua.LState) int { return 0 }
	return map[string]lua.LGFunction{
		"encode": func(l *lua.LState) int {
			l.Push(lua.LString(appendJSON(l, nil, l.CheckAny(1), 0)))
			return 1
		},
		"decode": func(l *lua.LState) int {
			text := l.CheckString(1)
			d := json.NewDecoder(strings.NewReader(text))
			var x any
			if err := d.Decode(&x); err != nil {
				l.RaiseError("Expected value but found invalid token: %s", err.Error())
			}
			if d.More() {
				l.RaiseError("Expected the end but found more at character %d", d.InputOffset()+1)
			}
			l.Push(fromJSON(l, x))
			return 1
		},
		"encode_keep_buffer": keep, "encode_max_depth": keep, "decode_max_depth": keep, "encode_invalid_numbers": keep, "decode_invalid_numbers": keep,
	}
}

func fromJSON(l *lua.LState, x any) lua.LValue {
	switch x := x.(type) {
	case string:
		return lua.LString(x)
	case float64:
		return lua.LNumber(x)
	case bool:
		return lua.LBool(x)
	case []any:
		t := l.CreateTable(len(x), 0)
		for _, e := range x {
			t.Append(fromJSON(l, e))
		}
		return t
	case map[string]any:
		t := l.CreateTable(0, len(x))
		for k, e := range x {
			t.RawSetString(k, fromJSON(l, e))
		}
		return t
	}
	return l.GetGlobal("cjson").(*lua.LTable).RawGetString("null")
}

// listLen returns the length of a table that is a list, -1 if it is none.
func listLen(t *lua.LTable) int {
	n, last := 0, 0
	t.ForEach(func(k, _ lua.LValue) {
		n++
		i, ok := k.(lua.LNumber)
		if !ok || i < 1 || float64(i) != math.Trunc(float64(i)) || i > 1<<30 {
			last = -1
		} else if last >= 0 {
			last = max(last, int(i))
		}
	})
	if n == 0 || last < 0 || last > 10 && last > 2*n {
		return -1
	}
	return last
}

func appendJSON(l *lua.LState, b []byte, v lua.LValue, depth int) []byte {
	fitting(l, len(b))
	if depth > 1000 {
		l.RaiseError("Cannot serialise, excessive depth (%d)", depth)
	}
	switch v := v.(type) {
	case lua.LBool:
		return strconv.AppendBool(b, bool(v))
	case lua.LNumber:
		f := float64(v)
		if math.IsNaN(f) || math.IsInf(f, 0) {
			l.RaiseError("Cannot serialise number: must not be NaN or Inf")
		}
		return appendG14(b, f)
	case lua.LString:
		return appendQuoted(b, string(v))
	case *lua.LTable:
		if n := listLen(v); n >= 0 {
			b = append(b, '[')
			for i := 1; i <= n; i++ {
				if i > 1 {
					b = append(b, ',')
				}
				b = appendJSON(l, b, v.RawGetInt(i), depth+1)
			}
			return append(b, ']')
		}
		b = append(b, '{')
		first := true
		v.ForEach(func(k, e lua.LValue) {
			if !first {
				b = append(b, ',')
			}
			first = false
			switch k := k.(type) {
			case lua.LNumber:
				b = append(appendG14(append(b, '"'), float64(k)), '"')
			case lua.LString:
				b = appendQuoted(b, string(k))
			default:
				l.RaiseError("Cannot serialise table: key must be a number or string")
			}
			b = appendJSON(l, append(b, ':'), e, depth+1)
		})
		return append(b, '}')
	case *lua.LNilType:
		return append(b, "null"...)
	case *lua.LUserData:
		if _, null := v.Value.(jsonNull); null {
			return append(b, "null"...)
		}
	}
	l.RaiseError("Cannot serialise %s: type not supported", v.Type().String())
	return nil
}

// appendG14 is C's %.14g.
func appendG14(b []byte, f float64) []byte {
	if f == math.Trunc(f) && math.Abs(f) < 1e14 {
		return strconv.AppendInt(b, int64(f), 10)
	}
	f, _ = strconv.ParseFloat(strconv.FormatFloat(f, 'e', 13, 64), 64)
	return appendG17(b, f)
}

func appendQuoted(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c == '"' || c == '\\' || c == '/':
			b = append(b, '\\', c)
		case c == '\n':
			b = append(b, '\\', 'n')
		case c == '\r':
			b = append(b, '\\', 'r')
		case c == '\t':
			b = append(b, '\\', 't')
		case c == '\b':
			b = append(b, '\\', 'b')
		case c == '\f':
			b = append(b, '\\', 'f')
		case c < ' ' || c == 0x7f:
			b = append(b, '\\', 'u', '0', '0', "0123456789abcdef"[c>>4], "0123456789abcdef"[c&15])
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}

// word returns a number's lowest 32 bits.
func word32(l *lua.LState, i int) uint32 {
	return uint32(int64(math.RoundToEven(math.Mod(float64(l.CheckNumber(i)), 1<<52))))
}

func bitLibrary() map[string]lua.LGFunction {
	give := func(l *lua.LState, u uint32) int { l.Push(lua.LNumber(int32(u))); return 1 }
	fold := func(fn func(a, b uint32) uint32) lua.LGFunction {
		return func(l *lua.LState) int {
			u := word32(l, 1)
			for i := 2; i <= l.GetTop(); i++ {
				u = fn(u, word32(l, i))
			}
			return give(l, u)
		}
	}
	shift := func(fn func(u uint32, n int) uint32) lua.LGFunction {
		return func(l *lua.LState) int { return give(l, fn(word32(l, 1), int(word32(l, 2)&31))) }
	}
	return map[string]lua.LGFunction{
		"tobit":   func(l *lua.LState) int { return give(l, word32(l, 1)) },
		"bnot":    func(l *lua.LState) int { return give(l, ^word32(l, 1)) },
		"bswap":   func(l *lua.LState) int { return give(l, bits.ReverseBytes32(word32(l, 1))) },
		"band":    fold(func(a, b uint32) uint32 { return a & b }),
		"bor":     fold(func(a, b uint32) uint32 { return a | b }),
		"bxor":    fold(func(a, b uint32) uint32 { return a ^ b }),
		"lshift":  shift(func(u uint32, n int) uint32 { return u << n }),
		"rshift":  shift(func(u uint32, n int) uint32 { return u >> n }),
		"arshift": shift(func(u uint32, n int) uint32 { return uint32(int32(u) >> n) }),
		"rol":     shift(bits.RotateLeft32),
		"ror":     shift(func(u uint32, n int) uint32 { return bits.RotateLeft32(u, -n) }),
		"tohex": func(l *lua.LState) int {
			n := l.OptInt(2, 8)
			digits := "0123456789abcdef"
			if n < 0 {
				n, digits = -n, "0123456789ABCDEF"
			}
			n = min(n, 8)
			text := make([]byte, n)
			for u := word32(l, 1); n > 0; u >>= 4 {
				n--
				text[n] = digits[u&15]
			}
			l.Push(lua.LString(text))
			return 1
		},
	}
}

// layout reads a format of struct, and calls fn for each value in it: its letter and its
// size, -1 if none is given.
func layout(l *lua.LState, format string, fn func(kind byte, size int, order binary.ByteOrder)) {
	var order binary.ByteOrder = binary.LittleEndian
	for i := 0; i < len(format); {
		kind := format[i]
		i++
		size := -1
		for ; i < len(format) && format[i] >= '0' && format[i] <= '9'; i++ {
			if size = max(size, 0)*10 + int(format[i]-'0'); size > scriptString {
				l.RaiseError("integral size overflow")
			}
		}
		switch kind {
		case '<', '=', '@':
			order = binary.LittleEndian
		case '>':
			order = binary.BigEndian
		case ' ', '!':
		case 'b', 'B':
			fn(kind, 1, order)
		case 'h', 'H':
			fn(kind, 2, order)
		case 'l', 'L', 'T':
			fn(kind, 8, order)
		case 'i', 'I':
			if size == -1 {
				size = 4
			}
			if size == 0 || size > 8 {
				l.RaiseError("integral size %d is larger than limit of 8", size)
			}
			fn(kind, size, order)
		case 'f':
			fn(kind, 4, order)
		case 'd', 'n':
			fn(kind, 8, order)
		case 'x', 's', 'c':
			fn(kind, size, order)
		default:
			l.RaiseError("invalid format option '%s'", string(kind))
		}
	}
}

func structLibrary() map[string]lua.LGFunction {
	return map[string]lua.LGFunction{"pack": structPack, "unpack": structUnpack, "size": func(l *lua.LState) int {
		n := 0
		layout(l, l.CheckString(1), func(kind byte, size int, _ binary.ByteOrder) {
			if kind == 's' || kind == 'c' && size == 0 {
				l.RaiseError("variable-size format in size")
			}
			n += max(size, 1)
		})
		l.Push(lua.LNumber(n))
		return 1
	}}
}

// appendBytes appends the lowest bytes of a number in an order.
func appendBytes(b []byte, u uint64, size int, order binary.ByteOrder) []byte {
	for i := range size {
		at := i
		if order == binary.BigEndian {
			at = size - 1 - i
		}
		b = append(b, byte(u>>(8*at)))
	}
	return b
}

func structPack(l *lua.LState) int {
	var b []byte
	at := 1
	layout(l, l.CheckString(1), func(kind byte, size int, order binary.ByteOrder) {
		fitting(l, len(b))
		if kind == 'x' {
			b = append(b, 0)
			return
		}
		at++
		switch kind {
		case 's':
			b = append(append(b, l.CheckString(at)...), 0)
		case 'c':
			s := l.CheckString(at)
			if size < 0 {
				size = 1
			}
			if size == 0 {
				size = len(s)
			}
			if len(s) < size {
				l.RaiseError("string too short")
			}
			b = append(b, s[:size]...)
		case 'f':
			b = appendBytes(b, uint64(math.Float32bits(float32(l.CheckNumber(at)))), 4, order)
		case 'd', 'n':
			b = appendBytes(b, math.Float64bits(float64(l.CheckNumber(at))), 8, order)
		default:
			f := float64(l.CheckNumber(at))
			u := uint64(int64(f))
			if f >= 1<<63 {
				u = uint64(f)
			}
			b = appendBytes(b, u, size, order)
		}
	})
	l.Push(lua.LString(b))
	return 1
}

func structUnpack(l *lua.LState) int {
	format, data := l.CheckString(1), l.CheckString(2)
	at := l.OptInt(3, 1) - 1
	if at < 0 || at > len(data) {
		l.RaiseError("offset must be 1 or greater")
	}
	from := l.GetTop()
	take := func(n int) string {
		if n > len(data)-at {
			l.RaiseError("data string too short")
		}
		at += n
		return data[at-n : at]
	}
	layout(l, format, func(kind byte, size int, order binary.ByteOrder) {
		switch kind {
		case 'x':
			take(1)
			return
		case 's':
			n := strings.IndexByte(data[at:], 0)
			if n < 0 {
				l.RaiseError("unfinished string in data")
			}
			l.Push(lua.LString(take(n)))
			take(1)
			return
		case 'c':
			if size == 0 { // its length is the number before
				n, ok := l.Get(-1).(lua.LNumber)
				if !ok || l.GetTop() == from || n < 0 || n > scriptString {
					l.RaiseError("format `c0' needs a previous size")
				}
				l.Pop(1)
				size = int(n)
			}
			l.Push(lua.LString(take(max(size, 0))))
			return
		}
		p := take(size)
		var u uint64
		for i := range size {
			at := i
			if order == binary.BigEndian {
				at = size - 1 - i
			}
			u |= uint64(p[i]) << (8 * at)
		}
		switch kind {
		case 'f':
			l.Push(lua.LNumber(math.Float32frombits(uint32(u))))
		case 'd', 'n':
			l.Push(lua.LNumber(math.Float64frombits(u)))
		case 'B', 'H', 'L', 'I', 'T':
			l.Push(lua.LNumber(u))
		default:
			l.Push(lua.LNumber(int64(u<<(64-8*size)) >> (64 - 8*size)))
		}
	})
	l.Push(lua.LNumber(at + 1))
	return l.GetTop() - from
}

func packLibrary() map[string]lua.LGFunction {
	return map[string]lua.LGFunction{
		"pack": func(l *lua.LState) int {
			var b []byte
			for i := 1; i <= l.GetTop(); i++ {
				b = appendPacked(l, b, l.Get(i), 0)
			}
			l.Push(lua.LString(b))
			return 1
		},
		"unpack": func(l *lua.LState) int {
			values, _ := unpackSome(l, math.MaxInt, 0)
			return push(l, values...)
		},
		"unpack_one": func(l *lua.LState) int {
			values, end := unpackSome(l, 1, l.OptInt(2, 0))
			return push(l, append([]lua.LValue{end}, values...)...)
		},
		"unpack_limit": func(l *lua.LState) int {
			values, end := unpackSome(l, l.CheckInt(2), l.OptInt(3, 0))
			return push(l, append([]lua.LValue{end}, values...)...)
		},
	}
}

func push(l *lua.LState, values ...lua.LValue) int {
	for _, v := range values {
		l.Push(v)
	}
	return len(values)
}

// unpackSome reads at most limit values of the first argument from a place on, and
// returns where it ended, -1 at the end of all.
func unpackSome(l *lua.LState, limit, at int) (values []lua.LValue, end lua.LNumber) {
	all := []byte(l.CheckString(1))
	if at < 0 || at > len(all) {
		l.RaiseError("Start offset %d greater than input length %d.", at, len(all))
	}
	p := all[at:]
	for len(p) > 0 && len(values) < limit {
		var v lua.LValue
		v, p = unpacked(l, p, 0)
		values = append(values, v)
	}
	if len(p) == 0 {
		return values, -1
	}
	return values, lua.LNumber(len(all) - len(p))
}

// appendSized appends the first of the codes whose number of bytes can hold n, and n.
func appendSized(b []byte, n int, codes ...byte) []byte {
	switch {
	case n < 1<<8 && codes[0] != 0:
		return append(b, codes[0], byte(n))
	case n < 1<<16:
		return binary.BigEndian.AppendUint16(append(b, codes[1]), uint16(n))
	}
	return binary.BigEndian.AppendUint32(append(b, codes[2]), uint32(n))
}

func appendPacked(l *lua.LState, b []byte, v lua.LValue, depth int) []byte {
	fitting(l, len(b))
	switch v := v.(type) {
	case lua.LBool:
		if v {
			return append(b, 0xc3)
		}
		return append(b, 0xc2)
	case lua.LNumber:
		return appendPackedNumber(b, float64(v))
	case lua.LString:
		if len(v) < 32 {
			b = append(b, 0xa0|byte(len(v)))
		} else {
			b = appendSized(b, len(v), 0xd9, 0xda, 0xdb)
		}
		return append(b, v...)
	case *lua.LTable:
		if depth >= 16 { // as deep as Redis goes
			return append(b, 0xc0)
		}
		if k, _ := v.Next(lua.LNil); k == lua.LNil {
			return append(b, 0x90)
		}
		if n := v.Len(); listLen(v) == n {
			if n < 16 {
				b = append(b, 0x90|byte(n))
			} else {
				b = appendSized(b, n, 0, 0xdc, 0xdd)
			}
			for i := 1; i <= n; i++ {
				b = appendPacked(l, b, v.RawGetInt(i), depth+1)
			}
			return b
		}
		n := 0
		v.ForEach(func(_, _ lua.LValue) { n++ })
		if n < 16 {
			b = append(b, 0x80|byte(n))
		} else {
			b = appendSized(b, n, 0, 0xde, 0xdf)
		}
		v.ForEach(func(k, e lua.LValue) { b = appendPacked(l, appendPacked(l, b, k, depth+1), e, depth+1) })
		return b
	}
	return append(b, 0xc0)
}

func appendPackedNumber(b []byte, f float64) []byte {
	i := int64(f)
	switch {
	case float64(i) != f || math.Abs(f) >= 1<<63:
		if float64(float32(f)) == f {
			return binary.BigEndian.AppendUint32(append(b, 0xca), math.Float32bits(float32(f)))
		}
		return binary.BigEndian.AppendUint64(append(b, 0xcb), math.Float64bits(f))
	case i >= 0 && i < 128 || i < 0 && i >= -32:
		return append(b, byte(i))
	case i >= 0 && i < 1<<32:
		return appendSized(b, int(i), 0xcc, 0xcd, 0xce)
	case i >= 0:
		return binary.BigEndian.AppendUint64(append(b, 0xcf), uint64(i))
	case i >= math.MinInt8:
		return append(b, 0xd0, byte(i))
	case i >= math.MinInt16:
		return binary.BigEndian.AppendUint16(append(b, 0xd1), uint16(i))
	case i >= math.MinInt32:
		return binary.BigEndian.AppendUint32(append(b, 0xd2), uint32(i))
	}
	return binary.BigEndian.AppendUint64(append(b, 0xd3), uint64(i))
}

// unpacked reads one value and returns what is behind it.
func unpacked(l *lua.LState, p []byte, depth int) (lua.LValue, []byte) {
	take := func(n int) []byte {
		if n > len(p) || depth > maxLuaDepth {
			l.RaiseError("Missing bytes in input.")
		}
		b := p[:n:n]
		p = p[n:]
		return b
	}
	number := func(size int) uint64 {
		var b [8]byte
		copy(b[8-size:], take(size))
		return binary.BigEndian.Uint64(b[:])
	}
	text := func(n int) (lua.LValue, []byte) { s := lua.LString(take(n)); return s, p }
	several := func(n int, pairs bool) (lua.LValue, []byte) {
		t := l.NewTable()
		for i := range n {
			var k, v lua.LValue
			if k, p = unpacked(l, p, depth+1); !pairs {
				t.RawSetInt(i+1, k)
				continue
			}
			if v, p = unpacked(l, p, depth+1); k != lua.LNil {
				t.RawSet(k, v)
			}
		}
		return t, p
	}
	c := take(1)[0]
	switch {
	case c < 0x80 || c >= 0xe0:
		return lua.LNumber(int8(c)), p
	case c < 0x90:
		return several(int(c&15), true)
	case c < 0xa0:
		return several(int(c&15), false)
	case c < 0xc0:
		return text(int(c & 31))
	}
	switch c {
	case 0xc0:
		return lua.LNil, p
	case 0xc2, 0xc3:
		return lua.LBool(c == 0xc3), p
	case 0xca:
		return lua.LNumber(math.Float32frombits(uint32(number(4)))), p
	case 0xcb:
		return lua.LNumber(math.Float64frombits(number(8))), p
	case 0xcc, 0xcd, 0xce, 0xcf:
		return lua.LNumber(number(1 << (c - 0xcc))), p
	case 0xd0, 0xd1, 0xd2, 0xd3:
		size := 1 << (c - 0xd0)
		return lua.LNumber(int64(number(size)<<(64-8*size)) >> (64 - 8*size)), p
	case 0xd9, 0xda, 0xdb:
		return text(int(number(1 << (c - 0xd9))))
	case 0xc4, 0xc5, 0xc6:
		return text(int(number(1 << (c - 0xc4))))
	case 0xdc, 0xdd:
		return several(int(number(2<<(c-0xdc))), false)
	case 0xde, 0xdf:
		return several(int(number(2<<(c-0xde))), true)
	}
	l.RaiseError("Bad data format in input.")
	return nil, nil
}
