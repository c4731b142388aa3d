package lua

import "strings"

const (
	maxCaptures = 32
	// maxChoices limits the places in a pattern that one match can return to.
	maxChoices = 10000
	noMatch    = -1
)

// These values replace the end offset of an open capture and of a position capture.
const (
	captureOpen     = -1
	capturePosition = -2
)

// matcher matches a pattern by backtracking. It reads the pattern as it goes, so a malformed part
// is an error only when a match reaches it.
type matcher struct {
	s        *State
	subject  string
	pattern  string
	captures [maxCaptures]struct{ start, end int }
	count    int // count is the number of captures in use.
	depth    int
}

// matchAt returns the end of a match that begins at a position, or noMatch.
func (m *matcher) matchAt(at int) int {
	m.count = 0
	return m.try(at, m.pattern)
}

func (m *matcher) try(at int, pattern string) int {
	m.depth++
	if m.depth > maxChoices {
		m.s.Errorf("pattern too complex")
	}
	end := m.match(at, pattern)
	m.depth--
	return end
}

func (m *matcher) match(at int, pattern string) int {
	for pattern != "" && at != noMatch {
		m.s.Poll()
		switch {
		case pattern[0] == '(':
			return m.openCapture(at, pattern[1:])
		case pattern[0] == ')':
			return m.closeCapture(at, pattern[1:])
		case pattern == "$":
			if at < len(m.subject) {
				return noMatch
			}
			return at
		case pattern[0] == '%' && len(pattern) > 1 && (pattern[1] == 'b' || pattern[1] == 'f' || isDigit(pattern[1])):
			at, pattern = m.special(at, pattern[1], pattern[2:])
			continue
		}
		class, rest := m.cutClass(pattern)
		var repetition byte
		if rest != "" {
			repetition = rest[0]
		}
		switch here := m.accepts(class, at); {
		case repetition == '*':
			return m.longest(at, class, rest[1:])
		case repetition == '-':
			return m.shortest(at, class, rest[1:])
		case repetition == '?':
			pattern = rest[1:]
			if here {
				if end := m.try(at+1, pattern); end != noMatch {
					return end
				}
			}
		case !here:
			return noMatch
		case repetition == '+':
			return m.longest(at+1, class, rest[1:])
		default:
			at, pattern = at+1, rest
		}
	}
	return at
}

func (m *matcher) longest(at int, class, rest string) int {
	last := at
	for m.accepts(class, last) {
		m.s.Poll()
		last++
	}
	for ; last >= at; last-- {
		if end := m.try(last, rest); end != noMatch {
			return end
		}
	}
	return noMatch
}

func (m *matcher) shortest(at int, class, rest string) int {
	for ; ; at++ {
		if end := m.try(at, rest); end != noMatch || !m.accepts(class, at) {
			return end
		}
	}
}

func (m *matcher) openCapture(at int, pattern string) int {
	if m.count == maxCaptures {
		m.s.Errorf("too many captures")
	}
	c := &m.captures[m.count]
	c.start, c.end = at, captureOpen
	if strings.HasPrefix(pattern, ")") {
		c.end, pattern = capturePosition, pattern[1:]
	}
	m.count++
	end := m.try(at, pattern)
	if end == noMatch {
		m.count--
	}
	return end
}

func (m *matcher) closeCapture(at int, pattern string) int {
	i := m.count - 1
	for i >= 0 && m.captures[i].end != captureOpen {
		i--
	}
	if i < 0 {
		m.s.Errorf("invalid pattern capture")
	}
	m.captures[i].end = at
	end := m.try(at, pattern)
	if end == noMatch {
		m.captures[i].end = captureOpen
	}
	return end
}

// special matches %b, %f or a back reference, and returns the new position and the rest of the pattern.
func (m *matcher) special(at int, kind byte, pattern string) (int, string) {
	switch kind {
	case 'b':
		if len(pattern) < 2 {
			m.s.Errorf("unbalanced pattern")
		}
		return m.balanced(at, pattern[0], pattern[1]), pattern[2:]
	case 'f':
		if !strings.HasPrefix(pattern, "[") {
			m.s.Errorf("missing '[' after '%%f' in pattern")
		}
		set, rest := m.cutClass(pattern)
		if inSet(set, m.byteAt(at-1)) || !inSet(set, m.byteAt(at)) {
			at = noMatch
		}
		return at, rest
	}
	i := int(kind) - '1'
	if i < 0 || i >= m.count || m.captures[i].end == captureOpen {
		m.s.Errorf("invalid capture index")
	}
	if c := m.captures[i]; c.end != capturePosition && strings.HasPrefix(m.subject[at:], m.subject[c.start:c.end]) {
		return at + c.end - c.start, pattern
	}
	return noMatch, pattern
}

// byteAt returns 0 outside of the subject.
func (m *matcher) byteAt(at int) byte {
	if at < 0 || at >= len(m.subject) {
		return 0
	}
	return m.subject[at]
}

func (m *matcher) balanced(at int, opening, closing byte) int {
	if m.byteAt(at) != opening {
		return noMatch
	}
	depth := 1
	for at++; at < len(m.subject); at++ {
		if c := m.subject[at]; c == closing {
			depth--
			if depth == 0 {
				return at + 1
			}
		} else if c == opening {
			depth++
		}
	}
	return noMatch
}

// cutClass splits off the part of a pattern that stands for one character.
func (m *matcher) cutClass(pattern string) (class, rest string) {
	n := 1
	switch pattern[0] {
	case '%':
		n = 2
		if len(pattern) < n {
			m.s.Errorf("malformed pattern (ends with '%%')")
		}
	case '[':
		if strings.HasPrefix(pattern, "[^") {
			n++
		}
		for first := n; n < len(pattern) && (n == first || pattern[n] != ']'); n++ {
			if pattern[n] == '%' {
				n++
			}
		}
		n++
		if n > len(pattern) {
			m.s.Errorf("malformed pattern (missing ']')")
		}
	}
	return pattern[:n], pattern[n:]
}

// accepts reports whether the subject has a character of a class at a position.
func (m *matcher) accepts(class string, at int) bool {
	if at >= len(m.subject) {
		return false
	}
	switch c := m.subject[at]; class[0] {
	case '.':
		return true
	case '%':
		return inClass(class[1], c)
	case '[':
		return inSet(class, c)
	default:
		return class[0] == c
	}
}

// inSet reports whether a character is in a set, which is given with its brackets.
func inSet(set string, c byte) bool {
	i, end, member := 1, len(set)-1, true
	if set[1] == '^' {
		i, member = 2, false
	}
	for i < end {
		found := false
		switch {
		case set[i] == '%':
			found, i = inClass(set[i+1], c), i+2
		case set[i+1] == '-' && i+2 < end:
			found, i = set[i] <= c && c <= set[i+2], i+3
		default:
			found, i = set[i] == c, i+1
		}
		if found {
			return member
		}
	}
	return !member
}

// inClass reports whether a character is in the class that % and a letter stand for, in the C locale.
func inClass(letter, c byte) bool {
	if !isLetter(letter) {
		return letter == c
	}
	var member bool
	switch letter | 0x20 {
	case 'a':
		member = isLetter(c)
	case 'c':
		member = c < ' ' || c == 0x7f
	case 'd':
		member = isDigit(c)
	case 'l':
		member = 'a' <= c && c <= 'z'
	case 'p':
		member = ' ' < c && c < 0x7f && !isLetter(c) && !isDigit(c)
	case 's':
		member = isSpace(c)
	case 'u':
		member = 'A' <= c && c <= 'Z'
	case 'w':
		member = isLetter(c) || isDigit(c)
	case 'x':
		member = isHexDigit(c)
	case 'z':
		member = c == 0
	default:
		return letter == c
	}
	return member == (letter >= 'a')
}

// capture returns a capture of the match from start to end. Without captures, the first is the match.
func (m *matcher) capture(i, start, end int) Value {
	if i >= m.count {
		if i > 0 {
			m.s.Errorf("invalid capture index")
		}
		return m.s.String(m.subject[start:end])
	}
	switch c := m.captures[i]; c.end {
	case captureOpen:
		m.s.Errorf("unfinished capture")
	case capturePosition:
		return Int(c.start + 1)
	}
	return m.s.String(m.subject[m.captures[i].start:m.captures[i].end])
}

// pushCaptures pushes the first n captures, and returns n.
func (m *matcher) pushCaptures(n, start, end int) int {
	for i := range n {
		m.s.Push(m.capture(i, start, end))
	}
	return n
}
