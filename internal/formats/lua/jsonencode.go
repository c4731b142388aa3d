package lua

import (
	"math"
	"strings"
)

type jsonEncoder struct {
	*jsonSettings
	buffer
}

func (c *jsonSettings) encode(s *State) int {
	s.argCheck(s.ArgCount() == 1, 1, "expected 1 argument")
	e := jsonEncoder{c, buffer{s: s}}
	e.value(s.Arg(1), 1)
	return s.Return(e.finish())
}

func (e *jsonEncoder) refuse(v Value, reason string) {
	e.s.Errorf("Cannot serialise %s: %s", v.Type(), reason)
}

func (e *jsonEncoder) value(v Value, depth int) {
	e.s.Poll()
	switch x := v.ref.(type) {
	case nil, nullTag:
		e.add("null")
	case trueTag, falseTag:
		e.add(v.String())
	case numberTag:
		e.number(v)
	case *str:
		e.quoted(x.text)
	case *Table:
		if depth > min(e.encodeDepth, maxDataDepth) {
			e.s.Errorf("Cannot serialise, excessive nesting (%d)", depth)
		}
		if n := e.arrayLength(x); n > 0 {
			e.array(x, n, depth)
		} else {
			e.object(x, depth)
		}
	default:
		e.refuse(v, "type not supported")
	}
}

func (e *jsonEncoder) number(v Value) {
	if math.IsNaN(v.num) || math.IsInf(v.num, 0) {
		switch {
		case e.encodeInvalid == 0:
			e.refuse(v, "must not be NaN or Inf")
		case e.encodeInvalid == invalidAsNull:
			e.add("null")
			return
		case math.IsNaN(v.num):
			e.add("nan")
			return
		}
	}
	var space [32]byte
	e.add(string(AppendFloat(space[:0], v.num, e.precision)))
}

func (e *jsonEncoder) quoted(text string) {
	const hex = "0123456789abcdef"
	e.reserve(len(text) + 2)
	e.addByte('"')
	plain := 0 // The bytes from this index on are not added yet.
	for i := range len(text) {
		c := text[i]
		if c >= ' ' && c != '"' && c != '\\' && c != '/' && c != 0x7f {
			continue
		}
		e.s.Poll()
		e.add(text[plain:i])
		plain = i + 1
		if short := strings.IndexByte(jsonEscaped, c); short >= 0 {
			e.add(string([]byte{'\\', jsonEscapes[short]}))
		} else {
			e.add(string([]byte{'\\', 'u', '0', '0', hex[c>>4], hex[c&15]}))
		}
	}
	e.add(text[plain:])
	e.addByte('"')
}

// jsonEscaped lists the characters with a short escape, and jsonEscapes lists the matching letters.
const (
	jsonEscaped = "\"\\/\b\f\n\r\t"
	jsonEscapes = `"\/bfnrt`
)

// arrayLength returns 0 for a table that is to be an object.
func (e *jsonEncoder) arrayLength(t *Table) int {
	count, last := t.arrayExtent()
	if last > math.MaxInt32 {
		return 0
	}
	if n := int(last); e.sparseRatio == 0 || n <= count*e.sparseRatio || n <= e.sparseSafe {
		return max(n, 0)
	}
	if e.sparseConvert == 0 {
		e.refuse(t.Value(), "excessively sparse array")
	}
	return 0
}

func (e *jsonEncoder) array(t *Table, n, depth int) {
	e.addByte('[')
	for i := 1; i <= n; i++ {
		if i > 1 {
			e.addByte(',')
		}
		e.value(t.At(i), depth+1)
	}
	e.addByte(']')
}

func (e *jsonEncoder) object(t *Table, depth int) {
	e.addByte('{')
	start := len(e.bytes)
	for key, value := range t.All {
		if len(e.bytes) > start {
			e.addByte(',')
		}
		if text, ok := key.AsString(); ok {
			e.quoted(text)
		} else if key.isNumber() {
			e.addByte('"')
			e.number(key)
			e.addByte('"')
		} else {
			e.refuse(key, "table key must be a number or string")
		}
		e.addByte(':')
		e.value(value, depth+1)
	}
	e.addByte('}')
}
