package db

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Tag is the type of a value.
type Tag byte

// The types of values. What follows the tag is always the text that a client of
// Redis sees.
const (
	Bytes  Tag = iota // as they are
	Text              // UTF-8
	Int               // decimal, 64 bits
	Float             // the shortest decimal that gives the same number; never without one of ".eIN"
	Bool              // 1 or 0
	Time              // RFC 3339 with nanoseconds, UTC
	Object            // JSON: lists, maps and null; bytes and times in it are {"$bytes": base64} and {"$time": …}
)

// Value is a value with its type: a Tag and its text. Nil means that there is
// none. Values are never changed in place.
type Value []byte

// Raw returns a value of type Bytes with a copy of p.
func Raw(p []byte) Value {
	v := make(Value, 1+len(p))
	copy(v[1:], p)
	return v
}

// IntValue returns a value of type Int.
func IntValue(i int64) Value { return strconv.AppendInt(Value{byte(Int)}, i, 10) }

// Tag returns the value's type.
func (v Value) Tag() Tag { return Tag(v[0]) }

// Text returns what a client of Redis sees. The caller must not change it.
func (v Value) Text() []byte {
	if v == nil {
		return nil
	}
	return v[1:]
}

// ValueOf makes a value of a Go value: nil is refused, integers, floats, strings,
// bytes, bools and times keep their type, and lists and maps become objects.
func ValueOf(x any) (Value, error) {
	switch x := x.(type) {
	case nil:
		return nil, fmt.Errorf("nil is not a value: %w", atoll.ErrInvalid)
	case Value:
		return x, nil
	case []byte:
		return Raw(x), nil
	case string:
		return append(Value{byte(Text)}, x...), nil
	case bool:
		if x {
			return Value{byte(Bool), '1'}, nil
		}
		return Value{byte(Bool), '0'}, nil
	case float64:
		return append(Value{byte(Float)}, floatText(x)...), nil
	case float32:
		return ValueOf(float64(x))
	case time.Time:
		return x.UTC().AppendFormat(Value{byte(Time)}, time.RFC3339Nano), nil
	}
	if i, ok := integer(x); ok {
		return IntValue(i), nil
	}
	tree, err := pack(x, 0)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	b.WriteByte(byte(Object))
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(tree); err != nil {
		return nil, fmt.Errorf("encode value: %v: %w", err, atoll.ErrInvalid)
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

func integer(x any) (int64, bool) {
	switch x := x.(type) {
	case int:
		return int64(x), true
	case int64:
		return x, true
	case int32:
		return int64(x), true
	case int16:
		return int64(x), true
	case int8:
		return int64(x), true
	case uint8:
		return int64(x), true
	case uint16:
		return int64(x), true
	case uint32:
		return int64(x), true
	case uint:
		return int64(x), uint64(x) <= math.MaxInt64
	case uint64:
		return int64(x), x <= math.MaxInt64
	}
	return 0, false
}

// floatText keeps a float apart from an integer.
func floatText(f float64) string {
	s := strconv.FormatFloat(f, 'g', -1, 64)
	if bytes.ContainsAny([]byte(s), ".eIN") {
		return s
	}
	return s + ".0"
}

// maxNesting limits objects in objects.
const maxNesting = 128

// pack makes of x what JSON can hold and unpack can bring back.
func pack(x any, depth int) (any, error) {
	if depth > maxNesting {
		return nil, fmt.Errorf("object nested deeper than %d: %w", maxNesting, atoll.ErrInvalid)
	}
	switch x := x.(type) {
	case nil, string, bool:
		return x, nil
	case []byte:
		return map[string]any{"$bytes": base64.StdEncoding.EncodeToString(x)}, nil
	case time.Time:
		return map[string]any{"$time": x.UTC().Format(time.RFC3339Nano)}, nil
	case float64:
		if math.IsNaN(x) || math.IsInf(x, 0) {
			return nil, fmt.Errorf("%v in an object: %w", x, atoll.ErrInvalid)
		}
		return json.RawMessage(floatText(x)), nil
	case float32:
		return pack(float64(x), depth)
	case []any:
		list := make([]any, len(x))
		for i, e := range x {
			p, err := pack(e, depth+1)
			if err != nil {
				return nil, err
			}
			list[i] = p
		}
		return list, nil
	case map[string]any:
		m := make(map[string]any, len(x))
		for k, e := range x {
			p, err := pack(e, depth+1)
			if err != nil {
				return nil, err
			}
			m[k] = p
		}
		return m, nil
	}
	if i, ok := integer(x); ok {
		return i, nil
	}
	// Other types, structs for one, are what their JSON says.
	text, err := json.Marshal(x)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %v: %w", x, err, atoll.ErrInvalid)
	}
	return json.RawMessage(text), nil
}

// Any returns the Go value: []byte, string, int64, float64, bool, time.Time,
// []any or map[string]any; nil when there is none.
func (v Value) Any() (any, error) {
	if len(v) == 0 {
		return nil, nil
	}
	text := v[1:]
	var x any
	var err error
	switch v.Tag() {
	case Bytes:
		return []byte(bytes.Clone(text)), nil
	case Text:
		return string(text), nil
	case Int:
		x, err = strconv.ParseInt(string(text), 10, 64)
	case Float:
		x, err = strconv.ParseFloat(string(text), 64)
	case Bool:
		return string(text) == "1", nil
	case Time:
		x, err = time.Parse(time.RFC3339Nano, string(text))
	case Object:
		dec := json.NewDecoder(bytes.NewReader(text))
		dec.UseNumber()
		if err = dec.Decode(&x); err == nil {
			x, err = unpack(x)
		}
	default:
		err = fmt.Errorf("type %d", v[0])
	}
	if err != nil {
		return nil, fmt.Errorf("decode value: %v: %w", err, atoll.ErrCorrupt)
	}
	return x, nil
}

func unpack(x any) (any, error) {
	switch x := x.(type) {
	case json.Number:
		if bytes.ContainsAny([]byte(x), ".eE") {
			return x.Float64()
		}
		return x.Int64()
	case []any:
		for i := range x {
			e, err := unpack(x[i])
			if err != nil {
				return nil, err
			}
			x[i] = e
		}
	case map[string]any:
		if len(x) == 1 {
			if s, ok := x["$bytes"].(string); ok {
				return base64.StdEncoding.DecodeString(s)
			}
			if s, ok := x["$time"].(string); ok {
				return time.Parse(time.RFC3339Nano, s)
			}
		}
		for k, e := range x {
			u, err := unpack(e)
			if err != nil {
				return nil, err
			}
			x[k] = u
		}
	}
	return x, nil
}
