package lua

import (
	"math"
	"strings"
)

// This file implements the struct library, with the sizes and byte order of x86-64.

const (
	maxIntegerSize = 32
	maxAlignment   = 8
)

func (s *State) openStruct() {
	s.library("struct", []Entry{{"pack", structPack}, {"unpack", structUnpack}, {"size", structSize}})
}

// layout reads a format.
type layout struct {
	s         *State
	format    string
	bigEndian bool
	alignment int
	lenient   bool // unknown letters and digits are skipped
}

func (s *State) layoutArg() layout {
	return layout{s: s, format: BeforeNUL(s.stringArg(1)), alignment: 1}
}

func (l *layout) number(otherwise int) int {
	if l.format == "" || !isDigit(l.format[0]) {
		return otherwise
	}
	n := 0
	for ; l.format != "" && isDigit(l.format[0]); l.format = l.format[1:] {
		n = 10*n + digitValue(l.format[0])
		if n > math.MaxInt32 {
			l.s.Errorf("integral size overflow")
		}
	}
	return n
}

// next returns the letter and size of the next field. The letter is 0 at the end.
func (l *layout) next() (letter byte, size int) {
	for l.format != "" {
		l.s.Poll()
		letter, l.format = l.format[0], l.format[1:]
		switch letter {
		case 'b', 'B', 'x':
			return letter, 1
		case 'h', 'H':
			return letter, 2
		case 'f':
			return letter, 4
		case 'l', 'L', 'T', 'd':
			return letter, 8
		case 's':
			return letter, 0
		case 'c':
			return letter, l.number(1)
		case 'i', 'I':
			size = l.number(4)
			if size > maxIntegerSize {
				l.s.Errorf("integral size %d is larger than limit of %d", size, maxIntegerSize)
			}
			return letter, size
		case '<', '>', '=', '@':
			l.bigEndian = letter == '>'
		case '!':
			l.alignment = l.number(maxAlignment)
			if l.alignment == 0 || l.alignment&(l.alignment-1) != 0 {
				l.s.Errorf("alignment %d is not a power of 2", l.alignment)
			}
		case ' ':
		default:
			l.s.argCheck(l.lenient && (isLetter(letter) || isDigit(letter)), 1, "invalid format option '"+string([]byte{letter})+"'")
		}
	}
	return 0, 0
}

// padding returns how many bytes precede a field that would begin at an offset.
func (l *layout) padding(offset int, letter byte, size int) int {
	if size == 0 || letter == 'c' {
		return 0
	}
	size = min(size, l.alignment)
	return (size - offset&(size-1)) & (size - 1)
}

// addInteger adds the lowest size bytes of a number.
func (b *buffer) addInteger(u uint64, size int, bigEndian bool) {
	for i := range size {
		if bigEndian {
			i = size - 1 - i
		}
		b.addByte(byte(u >> (8 * i)))
	}
}

// readInteger returns the lowest 64 bits of the number that the bytes spell.
func readInteger(data string, bigEndian bool) (u uint64) {
	for i := range len(data) {
		if !bigEndian {
			i = len(data) - 1 - i
		}
		u = u<<8 | uint64(data[i])
	}
	return u
}

// signed extends the sign of a number of size bytes.
func signed(u uint64, size int) int64 {
	unused := 64 - 8*min(size, 8)
	return int64(u) << unused >> unused
}

func structPack(s *State) int {
	l, out, arg := s.layoutArg(), buffer{s: s}, 1
	s.Push(Value{}) // the first missing argument is reported as nil
	for letter, size := l.next(); letter != 0; letter, size = l.next() {
		out.addInteger(0, l.padding(len(out.bytes), letter, size), false)
		if letter == 'x' {
			out.addByte(0)
			continue
		}
		switch arg++; letter {
		case 'f':
			out.addInteger(uint64(math.Float32bits(float32(s.numberArg(arg)))), size, l.bigEndian)
		case 'd':
			out.addInteger(math.Float64bits(s.numberArg(arg)), size, l.bigEndian)
		case 's':
			out.add(s.stringArg(arg))
			out.addByte(0)
		case 'c':
			text := s.stringArg(arg)
			s.argCheck(len(text) >= size, arg+1, "string too short")
			if size > 0 {
				text = text[:size]
			}
			out.add(text)
		default:
			out.addInteger(truncateUnsigned(s.numberArg(arg)), size, l.bigEndian)
		}
	}
	return s.Return(out.finish())
}

func structUnpack(s *State) int {
	l, data, at := s.layoutArg(), s.stringArg(2), s.optionalLong(3, 1)-1
	s.argCheck(at != -1, 3, "offset must be 1 or greater")
	args := s.ArgCount()
	take := func(size int) string {
		s.argCheck(at >= 0 && size >= 0 && size <= len(data) && at <= len(data)-size, 2, "data string too short")
		at += size
		return data[at-size : at]
	}
	if l.format != "" {
		take(0)
	}
	for letter, size := l.next(); letter != 0; letter, size = l.next() {
		at += l.padding(at, letter, size)
		field := take(size)
		if s.ArgCount() > maxResults {
			s.Errorf("stack overflow (too many results)")
		}
		switch letter {
		case 'x':
		case 's':
			length := strings.IndexByte(data[at:], 0)
			if length < 0 {
				s.Errorf("unfinished string in data")
			}
			s.Push(s.String(take(length + 1)[:length]))
		case 'c':
			if size == 0 {
				length, ok := s.Arg(s.ArgCount()).ToNumber()
				if !ok || s.ArgCount() == args {
					s.Errorf("format 'c0' needs a previous size")
				}
				s.Pop()
				field = take(int(truncateUnsigned(length)))
			}
			s.Push(s.String(field))
		default:
			s.Push(Number(decodeField(letter, readInteger(field, l.bigEndian), size)))
		}
	}
	s.Push(Int(at + 1))
	return s.ArgCount() - args
}

func decodeField(letter byte, u uint64, size int) float64 {
	switch {
	case letter == 'f':
		return float64(math.Float32frombits(uint32(u)))
	case letter == 'd':
		return math.Float64frombits(u)
	case letter >= 'a':
		return float64(signed(u, size))
	}
	return float64(u)
}

func structSize(s *State) int {
	l, total := s.layoutArg(), 0
	l.lenient = true
	for letter, size := l.next(); letter != 0; letter, size = l.next() {
		s.argCheck(letter != 's', 1, "option 's' has no fixed size")
		s.argCheck(letter != 'c' || size > 0, 1, "option 'c0' has no fixed size")
		total += l.padding(total, letter, size) + size
	}
	return s.Return(Int(total))
}
