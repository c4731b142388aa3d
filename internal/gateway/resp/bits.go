package resp

import (
	"bytes"
	"math/big"
	"math/bits"

	"github.com/atollstore/atoll/internal/medium/db"
)

func bitCommands() []commandRow {
	return []commandRow{
		{"setbit", 4, write, 1, 1, 1, (*conn).setbit},
		{"getbit", 3, read, 1, 1, 1, (*conn).getbit},
		{"bitcount", -2, read, 1, 1, 1, (*conn).bitcount},
		{"bitpos", -3, read, 1, 1, 1, (*conn).bitpos},
		{"bitop", -4, write, 2, -1, 1, (*conn).bitop},
		{"bitfield", -2, write, 1, 1, 1, (*conn).bitfield},
		{"bitfield_ro", -2, read, 1, 1, 1, (*conn).bitfield},
	}
}

// bitOffset reads the place of a bit; with width, "#n" means n times that.
func (c *conn) bitOffset(a []byte, width int64) (int64, bool) {
	factor := int64(1)
	if width > 0 && len(a) > 0 && a[0] == '#' {
		a, factor = a[1:], width
	}
	n, ok := db.ParseInt(a)
	if !ok || n < 0 || n > int64(c.parser.limit.bulk)*8/factor || n*factor>>3 >= int64(c.parser.limit.bulk) {
		c.fail("ERR bit offset is not an integer or out of range")
		return 0, false
	}
	return n * factor, true
}

func (c *conn) setbit(tx *db.Tx, a [][]byte) {
	at, ok := c.bitOffset(a[2], 0)
	if !ok {
		return
	}
	if len(a[3]) != 1 || a[3][0]&^1 != '0' {
		c.fail("ERR bit is not an integer or out of range")
		return
	}
	if _, ok := c.stringLen(tx, a[1]); ok {
		was, _, _ := field{op: 's', width: 1, at: at, value: int64(a[3][0] - '0')}.apply(tx, a[1])
		c.int(was)
	}
}

func (c *conn) getbit(tx *db.Tx, a [][]byte) {
	at, ok := c.bitOffset(a[2], 0)
	if !ok {
		return
	}
	if _, ok := c.stringLen(tx, a[1]); ok {
		was, _, _ := field{op: 'g', width: 1, at: at}.apply(tx, a[1])
		c.int(was)
	}
}

// bitWindow is how many bits of a string are in memory at once for who goes through it.
const bitWindow = 8 << 20

// eachWindow calls fn with the bytes in which the bits [from, to) of a string lie, some at a time,
// until it returns false. base is their first bit, from which its own from and to count.
func eachWindow(tx *db.Tx, key []byte, from, to int64, fn func(s []byte, base, from, to int64) bool) {
	for base := from &^ 7; base < to; base += bitWindow {
		end := min(base+bitWindow, to)
		if !fn(tx.Part(key, base/8, (end+7)/8), base, max(from-base, 0), end-base) {
			return
		}
	}
}

// bitRange reads the range at the end of a, from start on, into bits: from the
// first, and one past the last. If it is strict, ends that are the wrong way round
// stay so also when both are before the beginning.
func (c *conn) bitRange(a [][]byte, n int, strict bool) (from, to int64, ok bool) {
	unit, total := int64(8), int64(n)
	start, stop := int64(0), int64(-1)
	if len(a) > 3 {
		c.fail(msgSyntax)
		return 0, 0, false
	}
	badUnit := len(a) > 2 && !is(a[2], "bit") && !is(a[2], "byte")
	if len(a) > 0 {
		if start, ok = c.integer(a[0]); !ok {
			return 0, 0, false
		}
	}
	if len(a) > 1 && (strict || !badUnit) {
		if stop, ok = c.integer(a[1]); !ok {
			return 0, 0, false
		}
	}
	switch {
	case strict && start < 0 && stop < 0 && start > stop:
		return 0, 0, true
	case badUnit:
		c.fail(msgSyntax)
		return 0, 0, false
	case len(a) > 2 && is(a[2], "bit"):
		unit, total = 1, int64(n)*8
	}
	if start < 0 {
		start = max(start+total, 0)
	}
	if stop < 0 {
		stop = max(stop+total, 0)
	}
	stop = min(stop, total-1)
	if start > stop {
		return 0, 0, true
	}
	return start * unit, (stop + 1) * unit, true
}

// countBits counts the ones in s from one bit to another.
func countBits(s []byte, from, to int64) (n int64) {
	for ; from < to && from&7 != 0; from++ {
		n += int64(s[from>>3] >> (7 - from&7) & 1)
	}
	for ; from+8 <= to; from += 8 {
		n += int64(bits.OnesCount8(s[from>>3]))
	}
	for ; from < to; from++ {
		n += int64(s[from>>3] >> (7 - from&7) & 1)
	}
	return n
}

func (c *conn) bitcount(tx *db.Tx, a [][]byte) {
	n, ok := c.stringLen(tx, a[1])
	if !ok {
		return
	}
	if n == 0 && !tx.Exists(db.String, a[1]) {
		c.int(0)
		return
	}
	if len(a) == 3 {
		c.fail(msgSyntax)
		return
	}
	if from, to, ok := c.bitRange(a[2:], int(n), true); ok {
		var ones int64
		eachWindow(tx, a[1], from, to, func(s []byte, _, from, to int64) bool { ones += countBits(s, from, to); return true })
		c.int(ones)
	}
}

func (c *conn) bitpos(tx *db.Tx, a [][]byte) {
	if len(a[2]) != 1 || a[2][0]&^1 != '0' {
		if _, ok := c.integer(a[2]); ok {
			c.fail("ERR The bit argument must be 1 or 0.")
		}
		return
	}
	want := a[2][0] - '0'
	n, ok := c.stringLen(tx, a[1])
	if !ok {
		return
	}
	if n == 0 && !tx.Exists(db.String, a[1]) {
		c.int(-int64(want))
		return
	}
	from, to, ok := c.bitRange(a[3:], int(n), false)
	if !ok {
		return
	}
	found := int64(-1)
	if want == 0 && len(a) < 5 && from < to { // beyond the end there are zeros
		found = n * 8
	}
	eachWindow(tx, a[1], from, to, func(s []byte, base, from, to int64) bool {
		for i := from; i < to; i++ {
			if i&7 == 0 && s[i>>3] == -want^0xff { // a byte without it
				i += 7
			} else if s[i>>3]>>(7-i&7)&1 == want {
				found = base + i
				return false
			}
		}
		return true
	})
	c.int(found)
}

func (c *conn) bitop(tx *db.Tx, a [][]byte) {
	op := a[1]
	if !is(op, "and") && !is(op, "or") && !is(op, "xor") && !is(op, "not") {
		c.fail(msgSyntax)
		return
	}
	if is(op, "not") && len(a) != 4 {
		c.fail("ERR BITOP NOT must be called with a single source key.")
		return
	}
	var longest int64
	for _, key := range a[3:] {
		tx.ForgetReads()
		n, ok := c.stringLen(tx, key)
		if !ok {
			return
		}
		longest = max(longest, n)
	}
	if longest == 0 {
		tx.Del(c.stringKind(), a[2])
		c.int(0)
		return
	}
	out := make(db.Value, 1+longest)
	for i, key := range a[3:] {
		how := op[0] | 0x20
		if i == 0 && how != 'n' {
			how = 'o'
		}
		tx.ForgetReads()
		tx.Compute(int(longest/bitopBytesPerStep), func() {
			eachWindow(tx, key, 0, 8*longest, func(s []byte, base, _, to int64) bool {
				combineBits(how, out[1+base/8:][:to/8], s)
				return true
			})
		})
	}
	tx.Set(a[2], out, false)
	c.int(longest)
}

// bitopBytesPerStep is how many bytes BITOP combines in a step of db.Tx.Compute.
const bitopBytesPerStep = 64

// combineBits applies a source, which is zeros after its end, to the result of BITOP; how is a, o, x or n.
func combineBits(how byte, out, s []byte) {
	for i, b := range s {
		switch how {
		case 'a':
			out[i] &= b
		case 'o':
			out[i] |= b
		case 'x':
			out[i] ^= b
		case 'n':
			out[i] = ^b
		}
	}
	if how == 'a' {
		clear(out[len(s):])
	}
}

// field is one operation of BITFIELD.
type field struct {
	op     byte // g, s or i
	signed bool
	width  int64
	at     int64
	value  int64
	over   byte // what happens at an overflow: w, s or f
}

func (c *conn) bitfield(tx *db.Tx, a [][]byte) {
	fields, ok := c.fields(a)
	if !ok {
		return
	}
	if _, ok := c.stringLen(tx, a[1]); !ok {
		return
	}
	c.array(len(fields))
	for _, f := range fields {
		switch was, now, ok := f.apply(tx, a[1]); {
		case !ok:
			c.null()
		case f.op == 'i':
			c.int(now)
		default:
			c.int(was)
		}
	}
}

// apply does the operation to a string. ok is false if the field would overflow and must not;
// the string grows to have it all the same.
func (f field) apply(tx *db.Tx, key []byte) (was, now int64, ok bool) {
	first, end := f.at/8, (f.at+f.width+7)/8
	old := tx.Part(key, first, end)
	f.at %= 8
	if was = getField(old, f); f.op == 'g' {
		return was, was, true
	}
	s := make([]byte, end-first)
	copy(s, old)
	if now, ok = f.next(was); ok {
		setField(s, f, now)
	}
	if !bytes.Equal(s, old) {
		patch(tx, key, first, s, "setbit")
	}
	return was, now, ok
}

func (c *conn) fields(a [][]byte) ([]field, bool) {
	var list []field
	over := byte('w')
	for i := 2; i < len(a); {
		f := field{over: over}
		need := 3
		switch o := a[i]; {
		case is(o, "get"):
			f.op = 'g'
		case is(o, "set"):
			f.op, need = 's', 4
		case is(o, "incrby"):
			f.op, need = 'i', 4
		case is(o, "overflow") && i+1 < len(a):
			if o := a[i+1]; !is(o, "wrap") && !is(o, "sat") && !is(o, "fail") {
				c.fail("ERR Invalid OVERFLOW type specified")
				return nil, false
			}
			over = a[i+1][0] | 0x20
			i += 2
			continue
		default:
			c.fail(msgSyntax)
			return nil, false
		}
		if len(a)-i < need {
			c.fail(msgSyntax)
			return nil, false
		}
		if f.op != 'g' && is(a[0], "bitfield_ro") {
			c.fail("ERR BITFIELD_RO only supports the GET subcommand")
			return nil, false
		}
		t := a[i+1]
		width, ok := int64(0), len(t) > 1 && (t[0] == 'i' || t[0] == 'u')
		if ok {
			f.signed = t[0] == 'i'
			width, ok = db.ParseInt(t[1:])
		}
		if !ok || width < 1 || width > 64 || width == 64 && !f.signed {
			c.fail("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")
			return nil, false
		}
		f.width = width
		if f.at, ok = c.bitOffset(a[i+2], width); !ok {
			return nil, false
		}
		if need == 4 {
			if f.value, ok = c.integer(a[i+3]); !ok {
				return nil, false
			}
		}
		list = append(list, f)
		i += need
	}
	return list, true
}

func getField(s []byte, f field) int64 {
	var u uint64
	for i := f.at; i < f.at+f.width; i++ {
		u <<= 1
		if i>>3 < int64(len(s)) {
			u |= uint64(s[i>>3] >> (7 - i&7) & 1)
		}
	}
	if f.signed {
		return int64(u<<(64-f.width)) >> (64 - f.width)
	}
	return int64(u)
}

func setField(s []byte, f field, v int64) {
	for i := f.width - 1; i >= 0; i-- {
		at := f.at + f.width - 1 - i
		mask := byte(0x80) >> (at & 7)
		if v>>i&1 != 0 {
			s[at>>3] |= mask
		} else {
			s[at>>3] &^= mask
		}
	}
}

// next returns what a field becomes; false if it overflows and must not.
func (f field) next(was int64) (int64, bool) {
	v := big.NewInt(f.value)
	if f.op == 'i' {
		v.Add(v, big.NewInt(was))
	}
	one := big.NewInt(1)
	low, high := new(big.Int), new(big.Int).Lsh(one, uint(f.width))
	if f.signed {
		high.Rsh(high, 1)
		low.Neg(high)
	}
	high.Sub(high, one)
	// A value given to an unsigned field counts as unsigned.
	if f.op == 's' && !f.signed && f.value < 0 {
		v.SetUint64(uint64(f.value))
	}
	if v.Cmp(low) >= 0 && v.Cmp(high) <= 0 {
		return v.Int64(), true
	}
	switch f.over {
	case 'f':
		return 0, false
	case 's':
		if v.Cmp(low) < 0 {
			return low.Int64(), true
		}
		return high.Int64(), true
	}
	v.And(v, new(big.Int).Sub(new(big.Int).Lsh(one, uint(f.width)), one))
	if f.signed && v.Bit(int(f.width)-1) != 0 {
		v.Sub(v, new(big.Int).Lsh(one, uint(f.width)))
	}
	return v.Int64(), true
}
