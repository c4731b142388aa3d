package resp

import (
	"bytes"
	"math/bits"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/formats/lua"
)

// How replies become Lua values, and Lua values become replies.

// maxLuaDepth limits tables in tables in a reply.
const maxLuaDepth = 8000

// luaArray returns a table for n elements, of the size that adding them one by one leads to.
func luaArray(s *lua.State, n int) *lua.Table {
	if n == 0 {
		return s.NewTable(0, 0)
	}
	return s.NewTable(1<<bits.Len(uint(n-1)), 0)
}

// pushList pushes KEYS or ARGV.
func pushList(s *lua.State, list [][]byte) lua.Value {
	t := luaArray(s, len(list))
	s.Push(t.Value())
	for i, p := range list {
		s.Set(t, lua.Int(i+1), s.Bytes(p))
	}
	return t.Value()
}

// luaField returns a table with one field.
func luaField(s *lua.State, name string, v lua.Value) lua.Value {
	s.Push(v)
	t := s.NewTable(0, 1)
	s.SetField(t, name, v)
	s.Pop()
	return t.Value()
}

// luaError returns the table that stands for an error reply.
func luaError(s *lua.State, message string) lua.Value { return luaField(s, "err", s.String(message)) }

// luaReply makes a value of a reply, and returns what is behind that.
func luaReply(s *lua.State, p []byte) (lua.Value, []byte) {
	s.Poll()
	line, rest, _ := bytes.Cut(p, []byte("\r\n"))
	if len(line) == 0 {
		return lua.Value{}, nil
	}
	kind, text := line[0], line[1:]
	switch kind {
	case '+':
		return luaField(s, "ok", s.Bytes(text)), rest
	case '-':
		return luaError(s, string(text)), rest
	case ',':
		f, _ := strconv.ParseFloat(string(text), 64)
		return luaField(s, "double", lua.Number(f)), rest
	case '#':
		return lua.Bool(string(text) == "t"), rest
	case '_':
		return lua.Value{}, rest
	}
	n, _ := strconv.Atoi(string(text))
	switch {
	case kind == ':':
		return lua.Int(n), rest
	case n < 0:
		return lua.Bool(false), rest
	case kind == '$' || kind == '=':
		return s.Bytes(rest[:n]), rest[n+2:]
	case kind == '%' || kind == '~':
		return luaCollection(s, kind == '%', n, rest)
	}
	t := luaArray(s, n)
	s.Push(t.Value())
	for i := range n {
		var element lua.Value
		element, rest = luaReply(s, rest)
		s.Set(t, lua.Int(i+1), element)
	}
	return s.Pop(), rest
}

// luaCollection makes a value of the n entries of a map or set.
func luaCollection(s *lua.State, isMap bool, n int, p []byte) (lua.Value, []byte) {
	t := s.NewTable(0, 0)
	s.Push(t.Value())
	for range n {
		key, value := lua.Value{}, lua.Bool(true)
		if key, p = luaReply(s, p); isMap {
			value, p = luaReply(s, p)
		}
		s.Set(t, key, value)
	}
	if isMap {
		return luaField(s, "map", s.Pop()), p
	}
	return luaField(s, "set", s.Pop()), p
}

// luaWriter answers with a script's result. A table can occur in it any number of times, so the
// reply counts against the script's limits too.
type luaWriter struct {
	c       *conn
	s       *lua.State
	resp3   bool // the script has asked for version 3
	counted int  // of c.out
}

// reserve accounts for n more bytes of the reply.
func (w *luaWriter) reserve(n int) {
	const headers = 64
	w.s.Poll()
	if more := w.c.end() + n + headers - w.counted; more > 0 {
		w.s.Retain(more)
		w.counted += more
	}
}

// line returns a string field as the text of a one-line reply.
func (w *luaWriter) line(v lua.Value) (string, bool) {
	text, ok := v.AsString()
	if !ok {
		return "", false
	}
	w.reserve(len(text))
	return strings.ReplaceAll(strings.ReplaceAll(text, "\r", " "), "\n", " "), true
}

func (w *luaWriter) value(v lua.Value, depth int) {
	c := w.c
	if c.flooded() { // by the scripts of a transaction together
		return
	}
	text, isText := v.AsString()
	if w.reserve(len(text)); isText {
		c.text(text)
		return
	}
	if f, ok := v.AsNumber(); ok {
		c.int(lua.Truncate(f))
		return
	}
	switch t, isBool := v.AsTable(), v.Type() == lua.TypeBoolean; {
	case t != nil && depth > maxLuaDepth:
		c.fail("ERR reached lua stack limit")
	case t != nil:
		if !w.scalar(t) {
			w.aggregate(t, depth+1)
		}
	case isBool && w.resp3 && c.proto == 3 && v.Truth():
		c.out = append(c.out, "#t\r\n"...)
	case isBool && w.resp3 && c.proto == 3:
		c.out = append(c.out, "#f\r\n"...)
	case isBool && (w.resp3 || v.Truth()):
		c.bool(v.Truth())
	default:
		c.null()
	}
}

// scalar answers with a table that stands for a single value, and reports whether it is one.
func (w *luaWriter) scalar(t *lua.Table) bool {
	c := w.c
	if text, ok := w.line(t.Field("err")); ok {
		c.fail(lua.BeforeNUL(text))
	} else if text, ok := w.line(t.Field("ok")); ok {
		c.status(lua.BeforeNUL(text))
	} else if f, ok := t.Field("double").AsNumber(); ok {
		w.typed(',', string(lua.AppendFloat(nil, f, 17)))
	} else if text, ok := w.line(t.Field("big_number")); ok {
		w.typed('(', text)
	} else {
		return w.verbatim(t.Field("verbatim_string").AsTable())
	}
	return true
}

// typed answers with a type that version 2 of the protocol sends as a string.
func (w *luaWriter) typed(kind byte, text string) {
	if c := w.c; c.proto == 3 {
		c.out = append(append(append(c.out, kind), text...), '\r', '\n')
	} else {
		c.text(text)
	}
}

func (w *luaWriter) verbatim(t *lua.Table) bool {
	if t == nil {
		return false
	}
	format, hasFormat := t.Field("format").AsString()
	text, hasText := t.Field("string").AsString()
	if !hasFormat || !hasText {
		return false
	}
	w.reserve(len(text))
	if c := w.c; c.proto == 3 {
		c.head('=', len(text)+4)
		c.out = append(c.out, (lua.Excerpt(format) + "   ")[:3]+":"...)
		c.out = append(append(c.out, text...), '\r', '\n')
	} else {
		c.text(text)
	}
	return true
}

func (w *luaWriter) aggregate(t *lua.Table, depth int) {
	pairs, members := t.Field("map").AsTable(), t.Field("set").AsTable()
	switch {
	case pairs != nil:
		w.c.mapping(countKeys(pairs))
		for key, value := range pairs.All {
			w.value(key, depth)
			w.value(value, depth)
		}
	case members != nil:
		w.c.set(countKeys(members))
		for key := range members.All {
			w.value(key, depth)
		}
	default:
		n := 0
		for !t.At(n + 1).IsNil() {
			n++
		}
		w.c.array(n)
		for i := range n {
			w.value(t.At(i+1), depth)
		}
	}
}

func countKeys(t *lua.Table) (n int) {
	for range t.All {
		n++
	}
	return n
}
