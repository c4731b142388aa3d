package lua

import "strings"

// This file implements the string functions that use patterns.

func stringFind(s *State) int  { return s.search(true) }
func stringMatch(s *State) int { return s.search(false) }

func (s *State) search(positions bool) int {
	subject, pattern := s.stringArg(1), s.stringArg(2)
	start := min(max(fromStart(s.optionalLong(3, 1), len(subject))-1, 0), len(subject))
	if positions && (s.Arg(4).Truth() || !strings.ContainsAny(BeforeNUL(pattern), "^$*+?.([%-")) {
		if at := s.indexPlain(subject, pattern, start); at >= 0 {
			return s.Return(Int(at+1), Int(at+len(pattern)))
		}
		return s.Return(Value{})
	}
	pattern, anchored := strings.CutPrefix(BeforeNUL(pattern), "^")
	m := matcher{s: s, subject: subject, pattern: pattern}
	for ; start <= len(subject); start++ {
		end := m.matchAt(start)
		if end != noMatch && positions {
			return s.Return(Int(start+1), Int(end)) + m.pushCaptures(m.count, start, end)
		} else if end != noMatch {
			return m.pushCaptures(max(m.count, 1), start, end)
		} else if anchored {
			break
		}
	}
	return s.Return(Value{})
}

// indexPlain is strings.Index in steps that can be interrupted: a long needle can be chosen to
// make that take quadratic time.
func (s *State) indexPlain(subject, needle string, from int) int {
	head := needle[:min(len(needle), 32)]
	for ; from+len(needle) <= len(subject); from++ {
		s.Poll()
		i := strings.Index(subject[from:], head)
		if i < 0 {
			break
		}
		from += i
		if strings.HasPrefix(subject[from:], needle) {
			return from
		}
	}
	return -1
}

func stringGMatch(s *State) int {
	subject, pattern := s.stringArg(1), BeforeNUL(s.stringArg(2))
	kept := s.NewTable(2, 0)
	copy(kept.array, s.args())
	start := 0
	return s.Return(s.closure(func(s *State) int {
		m := matcher{s: s, subject: subject, pattern: pattern}
		for at := start; at <= len(subject); at++ {
			if end := m.matchAt(at); end != noMatch {
				start = max(end, at+1)
				return m.pushCaptures(max(m.count, 1), at, end)
			}
		}
		return 0
	}, kept.Value()))
}

func stringGSub(s *State) int {
	subject := s.stringArg(1)
	pattern, anchored := strings.CutPrefix(BeforeNUL(s.stringArg(2)), "^")
	replacement, limit := s.Arg(3), s.optionalInt(4, len(subject)+1)
	template, isTemplate := replacement.ToString()
	s.argCheck(isTemplate || replacement.Type() == TypeTable || replacement.Type() == TypeFunction, 3, "string/function/table expected")
	m, out := matcher{s: s, subject: subject, pattern: pattern}, buffer{s: s}
	copied, count := 0, 0
	for at := 0; at <= len(subject) && count < limit; {
		s.Poll()
		end := m.matchAt(at)
		if end != noMatch {
			out.add(subject[copied:at])
			if isTemplate {
				m.expand(&out, template, at, end)
			} else {
				m.substitute(&out, replacement, at, end)
			}
			copied = end
			count++
		}
		at = max(end, at+1)
		if anchored {
			break
		}
	}
	out.add(subject[copied:])
	return s.Return(out.finish(), Int(count))
}

// expand adds a replacement string, in which % and a digit stand for a capture.
func (m *matcher) expand(out *buffer, template string, start, end int) {
	for {
		m.s.Poll()
		literal, rest, found := strings.Cut(template, "%")
		out.add(literal)
		switch {
		case !found:
			return
		case rest == "":
			out.addByte(0)
			return
		case rest[0] == '0':
			out.add(m.subject[start:end])
		case isDigit(rest[0]):
			out.addText(m.capture(int(rest[0]-'1'), start, end))
		default:
			out.addByte(rest[0])
		}
		template = rest[1:]
	}
}

// substitute adds what a table or function gives for a match.
func (m *matcher) substitute(out *buffer, replacement Value, start, end int) {
	s := m.s
	if slot := s.thread.top; replacement.Type() == TypeFunction {
		s.Push(replacement)
		m.pushCaptures(max(m.count, 1), start, end)
		s.call(slot, 1)
	} else {
		s.Push(s.Index(replacement, m.capture(0, start, end)))
	}
	if v := s.Arg(s.ArgCount()); !v.Truth() {
		out.add(m.subject[start:end])
	} else if !out.addText(v) {
		s.Errorf("invalid replacement value (a %s)", v.Type())
	}
	s.Pop()
}
