package resp

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/atollstore/atoll/internal/medium/db"
)

// HyperLogLogs are strings in Redis's format, so that they can be taken from there:
//
//	"HYLL" encoding:1 0:3 count:8 registers
//
// Each of 16384 registers has the longest run of zeros among the hashes that it is for. The
// encoding 0 is dense: 6 bits for each, from the lowest bit on. 1 is sparse: runs of equal
// registers, 00nnnnnn of n+1 zeros, 01nnnnnn nnnnnnnn of n+1 zeros, 1vvvvvnn of n+1 times
// v+1. The count is the one of Redis's cache; the highest bit says that it is out of date,
// and is set here always, so that who only counts need not write.
const (
	hllBits     = 14
	hllSize     = 1 << hllBits
	hllHead     = 16
	hllDense    = hllHead + hllSize*6/8
	hllSparse   = 3000 // bytes, hll-sparse-max-bytes
	msgNoHLL    = "WRONGTYPE Key is not a valid HyperLogLog string value."
	msgWrongHLL = "INVALIDOBJ Corrupted HLL object detected"
)

func hllCommands() []commandRow {
	return []commandRow{
		{"pfadd", -2, write, 1, 1, 1, (*conn).pfadd},
		{"pfcount", -2, read, 1, -1, 1, (*conn).pfcount},
		{"pfmerge", -2, write, 1, -1, 1, (*conn).pfmerge},
	}
}

// sketch is a HyperLogLog with a byte for each register.
type sketch struct {
	regs  [hllSize]uint8
	dense bool // one of those in it was
}

// take adds what a string has, and returns what is wrong with that.
func (s *sketch) take(p []byte) (fault string) {
	if len(p) < hllHead || !bytes.HasPrefix(p, []byte("HYLL")) || p[4] > 1 || p[4] == 0 && len(p) != hllDense {
		return msgNoHLL
	}
	dense := p[4] == 0
	p = p[hllHead:]
	if dense {
		s.dense = true
		for i := 0; i < hllSize; i, p = i+4, p[3:] {
			four := uint32(p[0]) | uint32(p[1])<<8 | uint32(p[2])<<16
			for j := range 4 {
				s.regs[i+j] = max(s.regs[i+j], uint8(four>>(6*j)&63))
			}
		}
		return ""
	}
	at := 0
	for ; len(p) > 0; p = p[1:] {
		n, val := int(p[0]&63)+1, uint8(0)
		switch p[0] >> 6 {
		case 0:
		case 1:
			if len(p) == 1 {
				return msgWrongHLL
			}
			n = (n-1)<<8 + int(p[1]) + 1
			p = p[1:]
		default:
			n, val = int(p[0]&3)+1, p[0]>>2&31+1
		}
		if at+n > hllSize {
			return msgWrongHLL
		}
		for i := range n {
			s.regs[at+i] = max(s.regs[at+i], val)
		}
		at += n
	}
	if at != hllSize {
		return msgWrongHLL
	}
	return ""
}

// add notes an element and reports whether that changed anything.
func (s *sketch) add(element []byte) bool {
	h := murmur(element, 0xadc83b19)
	r, run := &s.regs[h%hllSize], uint8(bits.TrailingZeros64(h>>hllBits|1<<(64-hllBits)))+1
	if run <= *r {
		return false
	}
	*r = run
	return true
}

// value returns the string.
func (s *sketch) value() db.Value {
	v := make(db.Value, 1+hllHead, 1+hllDense)
	v[0] = byte(db.Bytes)
	copy(v[1:], "HYLL\x01")
	v[hllHead] = 0x80
	if !s.dense {
		if v, ok := s.runs(v); ok {
			return v
		}
	}
	v[5] = 0
	for i := 0; i < hllSize; i += 4 {
		four := uint32(s.regs[i]) | uint32(s.regs[i+1])<<6 | uint32(s.regs[i+2])<<12 | uint32(s.regs[i+3])<<18
		v = append(v, byte(four), byte(four>>8), byte(four>>16))
	}
	return v
}

// runs adds the sparse form, if it is small enough.
func (s *sketch) runs(v db.Value) (db.Value, bool) {
	for i := 0; i < hllSize; {
		val, n := s.regs[i], 1
		for i+n < hllSize && s.regs[i+n] == val && (val == 0 || n < 4) {
			n++
		}
		i += n
		switch {
		case val > 32 || len(v) > hllSparse:
			return nil, false
		case val > 0:
			v = append(v, 0x80|(val-1)<<2|byte(n-1))
		case n > 64:
			v = append(v, 0x40|byte((n-1)>>8), byte(n-1))
		default:
			v = append(v, byte(n-1))
		}
	}
	return v, len(v) <= hllSparse+1
}

// count estimates how many elements there were, as Otmar Ertl does it in "New cardinality
// estimation algorithms for HyperLogLog sketches" (arXiv:1702.01284).
func (s *sketch) count() int64 {
	const most = 64 - hllBits
	var of [64]float64 // registers by value
	for _, r := range s.regs {
		of[r]++
	}
	z := hllSize * hllTau(1-of[most+1]/hllSize)
	for i := most; i > 0; i-- {
		z = (z + of[i]) / 2
	}
	z += hllSize * hllSigma(of[0]/hllSize)
	return int64(math.Round(hllSize * hllSize / (2 * math.Ln2) / z))
}

func hllSigma(x float64) float64 {
	if x == 1 {
		return math.Inf(1)
	}
	for y, z, last := 1.0, x, 0.0; ; y += y {
		x *= x
		last, z = z, z+x*y
		if z == last {
			return z
		}
	}
}

func hllTau(x float64) float64 {
	if x == 0 || x == 1 {
		return 0
	}
	for y, z, last := 0.5, 1-x, 0.0; ; y /= 2 {
		x = math.Sqrt(x)
		last, z = z, z-(1-x)*(1-x)*y
		if z == last {
			return z / 3
		}
	}
}

// murmur is MurmurHash64A.
func murmur(p []byte, seed uint64) uint64 {
	const m = 0xc6a4a7935bd1e995
	h := seed ^ uint64(len(p))*m
	for ; len(p) >= 8; p = p[8:] {
		k := binary.LittleEndian.Uint64(p) * m
		h = (h ^ (k^k>>47)*m) * m
	}
	if len(p) > 0 {
		var rest [8]byte
		copy(rest[:], p)
		h = (h ^ binary.LittleEndian.Uint64(rest[:])) * m
	}
	h = (h ^ h>>47) * m
	return h ^ h>>47
}

// sketched returns all that keys have in one; ok is false after an answer with an error.
func (c *conn) sketched(tx *db.Tx, keys [][]byte) (s *sketch, ok bool) {
	s = new(sketch)
	for _, key := range keys {
		tx.ForgetReads()
		v, err := tx.Get(key)
		if err != nil {
			c.err(err)
			return nil, false
		}
		if v == nil {
			continue
		}
		if fault := s.take(v.Text()); fault != "" {
			c.fail(fault)
			return nil, false
		}
	}
	return s, true
}

func (c *conn) pfadd(tx *db.Tx, a [][]byte) {
	s, ok := c.sketched(tx, a[1:2])
	if !ok {
		return
	}
	old, _ := tx.Get(a[1])
	changed := old == nil
	for _, element := range a[2:] {
		changed = s.add(element) || changed
	}
	if changed {
		if err := tx.Change(a[1], s.value(), "pfadd"); err != nil {
			c.err(err)
			return
		}
	}
	c.bool(changed)
}

func (c *conn) pfcount(tx *db.Tx, a [][]byte) {
	if s, ok := c.sketched(tx, a[1:]); ok {
		c.int(s.count())
	}
}

func (c *conn) pfmerge(tx *db.Tx, a [][]byte) {
	s, ok := c.sketched(tx, a[1:])
	if !ok {
		return
	}
	if err := tx.Change(a[1], s.value(), "pfadd"); err != nil {
		c.err(err)
		return
	}
	c.ok()
}
