package lua

import (
	"math"
	"slices"
)

func (s *State) openString() {
	lib := s.library("string", []Entry{
		{"byte", stringByte}, {"char", stringChar}, {"dump", stringDump}, {"find", stringFind}, {"format", stringFormat},
		{"gfind", stringGMatch}, {"gmatch", stringGMatch}, {"gsub", stringGSub}, {"len", stringLen}, {"lower", stringLower},
		{"match", stringMatch}, {"rep", stringRep}, {"reverse", stringReverse}, {"sub", stringSub}, {"upper", stringUpper},
	})
	s.SetField(lib, "gfind", lib.Field("gmatch"))
	s.stringMeta = s.NewTable(0, 1)
	s.SetField(s.stringMeta, "__index", lib.Value())
	s.stringMeta.readOnly = true
}

// fromStart converts a position that may count from the end.
func fromStart(position, length int) int {
	if position < 0 {
		return max(position+length+1, 0)
	}
	return position
}

// substring returns the bytes at the positions first to last, which are counted from the start.
func substring(text string, first, last int) string {
	first, last = max(first, 1), min(last, len(text))
	if first <= last {
		return text[first-1 : last]
	}
	return ""
}

func stringLen(s *State) int { return s.Return(Int(len(s.stringArg(1)))) }

func stringSub(s *State) int {
	text := s.stringArg(1)
	return s.Return(s.String(substring(text, fromStart(s.longArg(2), len(text)), fromStart(s.optionalLong(3, -1), len(text)))))
}

func stringByte(s *State) int {
	text := s.stringArg(1)
	first := fromStart(s.optionalLong(2, 1), len(text))
	text = substring(text, first, fromStart(s.optionalLong(3, first), len(text)))
	if len(text) > maxResults {
		s.Errorf("stack overflow (string slice too long)")
	}
	for i := range len(text) {
		s.Push(Int(int(text[i])))
	}
	return len(text)
}

func stringChar(s *State) int {
	b := s.exactBuffer(s.ArgCount())
	for i := 1; i <= s.ArgCount(); i++ {
		s.Poll()
		code := s.intArg(i)
		s.argCheck(0 <= code && code <= math.MaxUint8, i, "invalid value")
		b.addByte(byte(code))
	}
	return s.Return(b.finish())
}

func stringDump(s *State) int {
	s.typedArg(1, TypeFunction)
	s.Errorf("unable to dump given function")
	return 0
}

// transform returns a copy of the first argument that change has modified in place.
func (s *State) transform(change func([]byte)) int {
	text := s.stringArg(1)
	b := s.exactBuffer(len(text))
	b.add(text)
	change(b.bytes)
	return s.Return(b.finish())
}

// switchCase changes the case of the ASCII letters from first to last.
func switchCase(p []byte, first, last byte) {
	for i, c := range p {
		if first <= c && c <= last {
			p[i] ^= 0x20
		}
	}
}

func stringLower(s *State) int   { return s.transform(func(p []byte) { switchCase(p, 'A', 'Z') }) }
func stringUpper(s *State) int   { return s.transform(func(p []byte) { switchCase(p, 'a', 'z') }) }
func stringReverse(s *State) int { return s.transform(slices.Reverse) }

func stringRep(s *State) int {
	text := s.stringArg(1)
	size := len(text) * max(s.intArg(2), 0)
	b := s.exactBuffer(size)
	b.add(text[:min(len(text), size)])
	for len(b.bytes) < size {
		s.Poll()
		b.bytes = append(b.bytes, b.bytes[:min(len(b.bytes), size-len(b.bytes))]...)
	}
	return s.Return(b.finish())
}
