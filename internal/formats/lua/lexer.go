package lua

import (
	"fmt"
	"strings"
)

// token is a word or symbol. Its kind is its text for keywords and symbols.
type token struct {
	kind   string
	text   string // text is a name, a string's value or a number's spelling.
	quote  string // quote is a string's opening delimiter.
	number float64
}

const (
	tokenName   = "<name>"
	tokenString = "<string>"
	tokenNumber = "<number>"
	tokenEnd    = "<eof>"
)

// Each token is charged treeBytes for the syntax tree and codeBytes for the compiled code.
const treeBytes, codeBytes = 128, 64

// SyntaxError says why a text is not a valid chunk.
type SyntaxError struct{ message string }

// Error implements error.
func (e *SyntaxError) Error() string { return e.message }

type lexer struct {
	source  string
	name    string
	pos     int
	line    int
	tokens  int
	lenient bool
	charge  func(bytes int)
}

func isKeyword(word string) bool {
	switch word {
	case "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in",
		"local", "nil", "not", "or", "repeat", "return", "then", "true", "until", "while":
		return true
	}
	return false
}

func isNameByte(c byte) bool { return isLetter(c) || isDigit(c) || c == '_' }
func isNewline(c byte) bool  { return c == '\n' || c == '\r' }

// spelling returns how messages show a token.
func (t token) spelling() string {
	switch {
	case t.kind == tokenString:
		return t.quote + Excerpt(t.text) + strings.ReplaceAll(t.quote, "[", "]")
	case t.kind == tokenName || t.kind == tokenNumber:
		return t.text
	case t.kind[0] < ' ' || t.kind[0] == 0x7f:
		return fmt.Sprintf("char(%d)", t.kind[0])
	}
	return t.kind
}

func (l *lexer) fail(message string) {
	panic(&SyntaxError{fmt.Sprintf("%s:%d: %s", displayName(l.name, syntaxNameLength), l.line, message)})
}

func (l *lexer) failNear(message, near string) { l.fail(message + " near '" + Excerpt(near) + "'") }

func (l *lexer) atEnd() bool { return l.pos >= len(l.source) }

// peek returns the byte at an offset from the position, or 0 beyond the end.
func (l *lexer) peek(offset int) byte {
	if l.pos+offset < len(l.source) {
		return l.source[l.pos+offset]
	}
	return 0
}

// skipNewline skips \n, \r, or one of each.
func (l *lexer) skipNewline() {
	if next := l.peek(1); isNewline(next) && next != l.peek(0) {
		l.pos++
	}
	l.pos++
	l.line++
}

func (l *lexer) scan() token {
	l.charge(treeBytes + codeBytes)
	l.tokens++
	l.skipBlanks()
	return l.scanToken()
}

func (l *lexer) skipBlanks() {
	for {
		switch c := l.peek(0); {
		case isNewline(c):
			l.skipNewline()
		case isSpace(c):
			l.pos++
		case c == '-' && l.peek(1) == '-':
			l.pos += 2
			if opening := l.longBracket(); len(opening) > 1 && opening[len(opening)-1] == '[' {
				l.scanLong(opening, "comment")
				continue
			}
			for !l.atEnd() && !isNewline(l.peek(0)) {
				l.pos++
			}
		default:
			return
		}
	}
}

func (l *lexer) scanToken() token {
	start, c := l.pos, l.peek(0)
	switch {
	case l.atEnd():
		return token{kind: tokenEnd}
	case isDigit(c) || c == '.' && isDigit(l.peek(1)):
		return l.scanNumeral()
	case isNameByte(c):
		for isNameByte(l.peek(0)) {
			l.pos++
		}
		word := l.source[start:l.pos]
		if isKeyword(word) {
			return token{kind: word}
		}
		l.charge(len(word))
		return token{kind: tokenName, text: strings.Clone(word)}
	case c == '"' || c == '\'':
		return l.scanQuoted()
	case c == '[':
		opening := l.longBracket()
		if opening[len(opening)-1] == '=' {
			l.failNear("invalid long string delimiter", opening)
		}
		if len(opening) > 1 {
			return token{kind: tokenString, quote: opening, text: l.scanLong(opening, "string")}
		}
	case c == '.' && l.peek(1) == '.':
		l.pos++
		if l.peek(1) == '.' {
			l.pos++
		}
	case l.peek(1) == '=' && strings.IndexByte("=~<>", c) >= 0:
		l.pos++
	}
	l.pos++
	return token{kind: l.source[start:l.pos]}
}

func (l *lexer) scanNumeral() token {
	start := l.pos
	for isDigit(l.peek(0)) || l.peek(0) == '.' {
		l.pos++
	}
	if l.peek(0)|0x20 == 'e' && (l.peek(1) == '-' || l.peek(1) == '+') {
		l.pos += 2
	}
	for isNameByte(l.peek(0)) {
		l.pos++
	}
	text := l.source[start:l.pos]
	f, ok := parseNumber(text)
	if !ok {
		l.failNear("malformed number", text)
	}
	return token{kind: tokenNumber, text: text, number: f}
}

// longBracket returns as much of an opening long bracket as there is at the position.
func (l *lexer) longBracket() string {
	if l.peek(0) != '[' {
		return ""
	}
	n := 1
	for l.peek(n) == '=' {
		n++
	}
	if l.peek(n) == '[' {
		n++
	}
	return l.source[l.pos : l.pos+n]
}

func (l *lexer) scanLong(opening, what string) string {
	l.pos += len(opening)
	if isNewline(l.peek(0)) {
		l.skipNewline()
	}
	length := strings.Index(l.source[l.pos:], strings.ReplaceAll(opening, "[", "]"))
	end := l.pos + length
	if length < 0 {
		end = len(l.source)
	}
	l.charge(end - l.pos)
	var text strings.Builder
	text.Grow(end - l.pos)
	for l.pos < end {
		if c := l.peek(0); isNewline(c) {
			l.skipNewline()
			text.WriteByte('\n')
		} else {
			l.pos++
			text.WriteByte(c)
		}
	}
	if length < 0 {
		l.failNear("unfinished long "+what, tokenEnd)
	}
	l.pos += len(opening)
	return text.String()
}

func (l *lexer) scanQuoted() token {
	quote := l.source[l.pos : l.pos+1]
	l.pos++
	length := 0
	for l.pos+length < len(l.source) && l.peek(length) != quote[0] {
		if l.peek(length) == '\\' {
			length++
		}
		length++
	}
	l.charge(length)
	var text strings.Builder
	text.Grow(length)
	for {
		c := l.peek(0)
		switch {
		case l.atEnd():
			l.failNear("unfinished string", tokenEnd)
		case isNewline(c):
			l.failNear("unfinished string", quote+Excerpt(text.String()))
		case c == quote[0]:
			l.pos++
			return token{kind: tokenString, quote: quote, text: text.String()}
		case c == '\\':
			code := l.scanEscape()
			if code > 255 && !l.lenient {
				l.failNear("escape sequence too large", quote+Excerpt(text.String()))
			}
			text.WriteByte(byte(code))
		default:
			l.pos++
			text.WriteByte(c)
		}
	}
}

func (l *lexer) scanEscape() (code int) {
	l.pos++
	c := l.peek(0)
	switch {
	case isNewline(c):
		l.skipNewline()
		return '\n'
	case isDigit(c):
		for n := 0; n < 3 && isDigit(l.peek(0)); n++ {
			code = 10*code + digitValue(l.peek(0))
			l.pos++
		}
		return code
	}
	l.pos++
	if i := strings.IndexByte("abfnrtv", c); i >= 0 {
		c = "\a\b\f\n\r\t\v"[i]
	}
	return int(c)
}
