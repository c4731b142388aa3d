package lua

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// jsonToken is a JSON token. Error messages show its kind, which for a malformed token describes the problem.
type jsonToken struct {
	kind  string
	value Value // value is set for a string, number, boolean or null.
	at    int
}

const (
	jsonObjectBegin = "T_OBJ_BEGIN"
	jsonObjectEnd   = "T_OBJ_END"
	jsonArrayBegin  = "T_ARR_BEGIN"
	jsonArrayEnd    = "T_ARR_END"
	jsonString      = "T_STRING"
	jsonNumber      = "T_NUMBER"
	jsonBoolean     = "T_BOOLEAN"
	jsonNull        = "T_NULL"
	jsonColon       = "T_COLON"
	jsonComma       = "T_COMMA"
	jsonEnd         = "T_END"
)

type jsonDecoder struct {
	*jsonSettings
	s       *State
	text    string
	at      int
	scratch buffer // scratch is used to decode strings with escapes.
}

func (c *jsonSettings) decode(s *State) int {
	s.argCheck(s.ArgCount() == 1, 1, "expected 1 argument")
	text := s.stringArg(1)
	if len(text) >= 2 && (text[0] == 0 || text[1] == 0) {
		s.Errorf("JSON parser does not support UTF-16 or UTF-32")
	}
	d := jsonDecoder{jsonSettings: c, s: s, text: BeforeNUL(text), scratch: buffer{s: s}}
	s.Push(d.value(d.scan(), 1))
	d.require(d.scan(), jsonEnd, "the end")
	return 1
}

func (d *jsonDecoder) require(t jsonToken, kind, expected string) {
	if t.kind != kind {
		d.s.Errorf("Expected %s but found %s at character %d", expected, t.kind, t.at+1)
	}
}

func (d *jsonDecoder) value(t jsonToken, depth int) Value {
	if !t.value.IsNil() {
		return t.value
	}
	isArray := t.kind == jsonArrayBegin
	closing, expected := jsonArrayEnd, "comma or array end"
	if !isArray {
		d.require(t, jsonObjectBegin, "value")
		closing, expected = jsonObjectEnd, "comma or object end"
	}
	s := d.s
	if depth > min(d.decodeDepth, maxDataDepth) {
		s.Errorf("Found too many nested data structures (%d) at character %d", depth, d.at)
	}
	table := s.NewTable(0, 0)
	s.Push(table.Value())
	t = d.scan()
	if t.kind == closing {
		return s.Pop()
	}
	for i := 1; ; i++ {
		if isArray {
			s.Push(Int(i))
		} else {
			d.require(t, jsonString, "object key string")
			s.Push(t.value)
			d.require(d.scan(), jsonColon, "colon")
			t = d.scan()
		}
		s.Push(d.value(t, depth+1))
		s.storePair(table)
		t = d.scan()
		if t.kind == closing {
			return s.Pop()
		}
		d.require(t, jsonComma, expected)
		t = d.scan()
	}
}

func (d *jsonDecoder) scan() jsonToken {
	d.s.Poll()
	rest := strings.TrimLeft(d.text[d.at:], " \t\n\r")
	d.at = len(d.text) - len(rest)
	if rest == "" {
		return d.token(jsonEnd, Value{}, 0)
	}
	c := rest[0]
	if i := strings.IndexByte("{}[]:,", c); i >= 0 {
		return d.token([...]string{jsonObjectBegin, jsonObjectEnd, jsonArrayBegin, jsonArrayEnd, jsonColon, jsonComma}[i], Value{}, 1)
	}
	switch {
	case c == '"':
		return d.scanString()
	case strings.HasPrefix(rest, "true"):
		return d.token(jsonBoolean, Bool(true), 4)
	case strings.HasPrefix(rest, "false"):
		return d.token(jsonBoolean, Bool(false), 5)
	case strings.HasPrefix(rest, "null"):
		return d.token(jsonNull, Value{ref: nullTag{}}, 4)
	case c == '-', isDigit(c), d.decodeInvalid == 1 && beyondJSON(rest):
		f, length := scanNumber(rest)
		if length == 0 || d.decodeInvalid == 0 && beyondJSON(rest) {
			return d.token("invalid number", Value{}, 0)
		}
		return d.token(jsonNumber, Number(f), length)
	}
	return d.token("invalid token", Value{}, 0)
}

func (d *jsonDecoder) token(kind string, value Value, length int) jsonToken {
	d.at += length
	return jsonToken{kind, value, d.at - length}
}

// beyondJSON reports whether a text begins with a form of number that C reads and JSON forbids.
func beyondJSON(text string) bool {
	if text[0] == '+' {
		return true
	}
	text = strings.TrimPrefix(text, "-")
	if len(text) > 1 && text[0] == '0' {
		return isDigit(text[1]) || text[1]|0x20 == 'x'
	}
	return hasPrefixFold(text, "inf") || hasPrefixFold(text, "nan")
}

func (d *jsonDecoder) scanString() jsonToken {
	start, out := d.at, &d.scratch
	out.bytes = out.bytes[:0]
	for d.at++; ; {
		d.s.Poll()
		length := strings.IndexAny(d.text[d.at:], `"\`)
		if length < 0 {
			return jsonToken{kind: "unexpected end of string", at: len(d.text)}
		}
		plain := d.text[d.at : d.at+length]
		d.at += length
		if d.text[d.at] == '"' {
			d.at++
			if len(out.bytes) == 0 {
				return jsonToken{jsonString, d.s.String(plain), start}
			}
			out.add(plain)
			return jsonToken{jsonString, d.s.Bytes(out.bytes), start}
		}
		out.add(plain)
		if problem := d.scanEscape(out); problem != "" {
			return jsonToken{kind: problem, at: d.at}
		}
	}
}

func (d *jsonDecoder) scanEscape(out *buffer) (problem string) {
	rest := d.text[d.at:]
	if !strings.HasPrefix(rest, `\u`) {
		if len(rest) < 2 || strings.IndexByte(jsonEscapes, rest[1]) < 0 {
			return "invalid escape code"
		}
		out.addByte(jsonEscaped[strings.IndexByte(jsonEscapes, rest[1])])
		d.at += 2
		return ""
	}
	r, length := codeUnit(rest), 6
	if utf16.IsSurrogate(r) {
		r, length = utf16.DecodeRune(r, codeUnit(rest[6:])), 12
		if r == utf8.RuneError {
			r = -1
		}
	}
	if r < 0 {
		return "invalid unicode escape code"
	}
	out.add(string(r))
	d.at += length
	return ""
}

// codeUnit returns the number of the \uXXXX that a text begins with, or -1.
func codeUnit(text string) rune {
	if len(text) >= 6 && strings.HasPrefix(text, `\u`) {
		if u, err := strconv.ParseUint(text[2:6], 16, 16); err == nil {
			return rune(u)
		}
	}
	return -1
}
