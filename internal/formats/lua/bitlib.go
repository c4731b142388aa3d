package lua

import (
	"fmt"
	"math"
	"math/bits"
)

func (s *State) openBit() {
	s.library("bit", []Entry{
		{"tobit", unaryBits(func(x uint32) uint32 { return x })},
		{"bnot", unaryBits(func(x uint32) uint32 { return ^x })},
		{"band", foldBits(func(x, y uint32) uint32 { return x & y })},
		{"bor", foldBits(func(x, y uint32) uint32 { return x | y })},
		{"bxor", foldBits(func(x, y uint32) uint32 { return x ^ y })},
		{"lshift", shiftBits(func(x uint32, n int) uint32 { return x << n })},
		{"rshift", shiftBits(func(x uint32, n int) uint32 { return x >> n })},
		{"arshift", shiftBits(func(x uint32, n int) uint32 { return uint32(int32(x) >> n) })},
		{"rol", shiftBits(bits.RotateLeft32)},
		{"ror", shiftBits(func(x uint32, n int) uint32 { return bits.RotateLeft32(x, -n) })},
		{"bswap", unaryBits(bits.ReverseBytes32)},
		{"tohex", bitToHex},
	})
}

// bitsArg returns the lowest 32 bits of a rounded number. The addition moves them to the end of
// the mantissa.
func (s *State) bitsArg(i int) uint32 {
	return uint32(math.Float64bits(s.numberArg(i) + (1<<52 + 1<<51)))
}

func (s *State) returnBits(x uint32) int { return s.Return(Int(int(int32(x)))) }

func unaryBits(fn func(uint32) uint32) Native {
	return func(s *State) int { return s.returnBits(fn(s.bitsArg(1))) }
}

func foldBits(fn func(x, y uint32) uint32) Native {
	return func(s *State) int {
		x := s.bitsArg(1)
		for i := s.ArgCount(); i > 1; i-- {
			s.Poll()
			x = fn(x, s.bitsArg(i))
		}
		return s.returnBits(x)
	}
}

func shiftBits(fn func(x uint32, n int) uint32) Native {
	return func(s *State) int { return s.returnBits(fn(s.bitsArg(1), int(s.bitsArg(2)&31))) }
}

func bitToHex(s *State) int {
	x, digits, format := s.bitsArg(1), 8, "%08x"
	if s.ArgCount() > 1 {
		digits = int(int32(s.bitsArg(2)))
	}
	if digits < 0 {
		digits, format = -digits, "%08X"
	}
	return s.Return(s.String(fmt.Sprintf(format, x)[8-min(digits, 8):]))
}
