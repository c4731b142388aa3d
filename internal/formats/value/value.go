// Package value carries values of any type between programs as JSON that keeps
// their types: integers and floats stay apart, bytes and times are
// {"$bytes": base64} and {"$time": RFC 3339}.
//
// A *plain* value is nil, a bool, int64, float64, string, []byte, time.Time, []any
// or map[string]any of plain values. Structs are maps by the names of their JSON
// tags.
package value

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxNesting limits lists and maps in each other.
const maxNesting = 128

// Plain turns a value into a plain one. ErrInvalid for what has no such form.
func Plain(x any) (any, error) { return plain(x, 0) }

func plain(x any, depth int) (any, error) {
	switch x := x.(type) {
	case nil, bool, int64, float64, string, []byte, time.Time:
		return x, nil
	case int:
		return int64(x), nil
	}
	if depth > maxNesting {
		return nil, fmt.Errorf("value nested deeper than %d: %w", maxNesting, atoll.ErrInvalid)
	}
	v := reflect.ValueOf(x)
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return nil, nil
		}
		return plain(v.Elem().Interface(), depth+1)
	case reflect.Bool:
		return v.Bool(), nil
	case reflect.String:
		return v.String(), nil
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return v.Int(), nil
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		if v.Uint() > math.MaxInt64 {
			return nil, fmt.Errorf("%d does not fit 64 bits with a sign: %w", v.Uint(), atoll.ErrInvalid)
		}
		return int64(v.Uint()), nil
	case reflect.Float32, reflect.Float64:
		return v.Float(), nil
	case reflect.Slice, reflect.Array:
		return plainList(v, depth)
	case reflect.Map:
		return plainMap(v, depth)
	case reflect.Struct:
		return plainStruct(v, depth)
	}
	return nil, fmt.Errorf("%T is not a value: %w", x, atoll.ErrInvalid)
}

func plainList(v reflect.Value, depth int) (any, error) {
	if v.Type().Elem().Kind() == reflect.Uint8 && v.Kind() == reflect.Slice {
		return v.Bytes(), nil
	}
	out := make([]any, v.Len())
	for i := range out {
		e, err := plain(v.Index(i).Interface(), depth+1)
		if err != nil {
			return nil, err
		}
		out[i] = e
	}
	return out, nil
}

func plainMap(v reflect.Value, depth int) (any, error) {
	out := make(map[string]any, v.Len())
	for it := v.MapRange(); it.Next(); {
		e, err := plain(it.Value().Interface(), depth+1)
		if err != nil {
			return nil, err
		}
		out[fmt.Sprint(it.Key().Interface())] = e
	}
	return out, nil
}

func plainStruct(v reflect.Value, depth int) (any, error) {
	out := make(map[string]any, v.NumField())
	for i := range v.NumField() {
		f := v.Type().Field(i)
		name, options := fieldName(f)
		if name == "" || strings.Contains(options, "omit") && v.Field(i).IsZero() {
			continue
		}
		e, err := plain(v.Field(i).Interface(), depth+1)
		if err != nil {
			return nil, err
		}
		if inner, ok := e.(map[string]any); ok && f.Anonymous {
			for k, x := range inner {
				out[k] = x
			}
			continue
		}
		out[name] = e
	}
	return out, nil
}

// fieldName returns what a field is called, "" if it is not shown.
func fieldName(f reflect.StructField) (name, options string) {
	if !f.IsExported() {
		return "", ""
	}
	name, options, _ = strings.Cut(f.Tag.Get("json"), ",")
	switch name {
	case "-":
		return "", ""
	case "":
		return f.Name, options
	}
	return name, options
}

// Marshal returns the JSON of a value.
func Marshal(x any) ([]byte, error) { return Append(nil, x) }

// Append appends the JSON of a value.
func Append(b []byte, x any) ([]byte, error) {
	p, err := Plain(x)
	if err != nil {
		return nil, err
	}
	return appendPlain(b, p)
}

func appendPlain(b []byte, x any) ([]byte, error) {
	switch x := x.(type) {
	case nil:
		return append(b, "null"...), nil
	case bool:
		return strconv.AppendBool(b, x), nil
	case int64:
		return strconv.AppendInt(b, x, 10), nil
	case float64:
		if math.IsNaN(x) || math.IsInf(x, 0) {
			return fmt.Appendf(b, `{"$float":"%v"}`, x), nil
		}
		n := len(b)
		b = strconv.AppendFloat(b, x, 'g', -1, 64)
		if !bytes.ContainsAny(b[n:], ".e") {
			b = append(b, ".0"...)
		}
		return b, nil
	case string:
		if !utf8.ValidString(x) {
			return appendPlain(b, []byte(x))
		}
		return appendText(b, x)
	case []byte:
		b = append(b, `{"$bytes":"`...)
		b = base64.StdEncoding.AppendEncode(b, x)
		return append(b, `"}`...), nil
	case time.Time:
		b = append(b, `{"$time":"`...)
		b = x.UTC().AppendFormat(b, time.RFC3339Nano)
		return append(b, `"}`...), nil
	case []any:
		return appendList(b, x)
	case map[string]any:
		return appendMap(b, x)
	}
	return nil, fmt.Errorf("%T is not plain: %w", x, atoll.ErrInvalid)
}

func appendText(b []byte, s string) ([]byte, error) {
	buf := bytes.NewBuffer(b)
	enc := json.NewEncoder(buf)
	enc.SetEscapeHTML(false)
	err := enc.Encode(s)
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), err
}

func appendList(b []byte, list []any) (_ []byte, err error) {
	b = append(b, '[')
	for i, e := range list {
		if i > 0 {
			b = append(b, ',')
		}
		if b, err = appendPlain(b, e); err != nil {
			return nil, err
		}
	}
	return append(b, ']'), nil
}

func appendMap(b []byte, m map[string]any) (_ []byte, err error) {
	b = append(b, '{')
	first := true
	for k, e := range m {
		if !first {
			b = append(b, ',')
		}
		first = false
		if b, err = appendText(b, k); err != nil {
			return nil, err
		}
		b = append(b, ':')
		if b, err = appendPlain(b, e); err != nil {
			return nil, err
		}
	}
	return append(b, '}'), nil
}

// Unmarshal reads the JSON of a value into a plain one.
func Unmarshal(text []byte) (any, error) {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	var x any
	if err := dec.Decode(&x); err != nil {
		return nil, fmt.Errorf("read JSON: %v: %w", err, atoll.ErrInvalid)
	}
	if dec.More() {
		return nil, fmt.Errorf("read JSON: more than one value: %w", atoll.ErrInvalid)
	}
	return unpack(x)
}

// Limit is how many values a text from a stranger may have, names in maps included. A
// value takes up to a hundred times more memory than text.
type Limit int

// Unmarshal is that function, and ErrTooLarge for a text with more values.
func (l Limit) Unmarshal(text []byte) (any, error) {
	if err := l.check(text); err != nil {
		return nil, err
	}
	return Unmarshal(text)
}

// check counts the signs that a value follows.
func (l Limit) check(text []byte) error {
	if len(text) <= int(l) {
		return nil
	}
	left, quoted := l, false
	for i := 0; i < len(text) && left >= 0; i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && (c == ',' || c == ':' || c == '[' || c == '{'):
			left--
		}
	}
	if left < 0 {
		return fmt.Errorf("read JSON: more than %d values: %w", l, atoll.ErrTooLarge)
	}
	return nil
}

func unpack(x any) (_ any, err error) {
	switch x := x.(type) {
	case json.Number:
		if i, err := x.Int64(); err == nil {
			return i, nil
		}
		f, err := x.Float64()
		if err != nil {
			return nil, fmt.Errorf("number %s is out of range: %w", x, atoll.ErrInvalid)
		}
		return f, nil
	case []any:
		for i := range x {
			if x[i], err = unpack(x[i]); err != nil {
				return nil, err
			}
		}
	case map[string]any:
		if len(x) == 1 {
			if v, ok, err := special(x); ok {
				return v, err
			}
		}
		for k, e := range x {
			if x[k], err = unpack(e); err != nil {
				return nil, err
			}
		}
	}
	return x, nil
}

// special reads the maps that stand for what JSON does not have.
func special(m map[string]any) (v any, ok bool, err error) {
	for name, read := range map[string]func(string) (any, error){
		"$bytes": func(s string) (any, error) { return base64.StdEncoding.DecodeString(s) },
		"$time":  func(s string) (any, error) { return time.Parse(time.RFC3339Nano, s) },
		"$float": func(s string) (any, error) { return strconv.ParseFloat(s, 64) },
	} {
		if s, isText := m[name].(string); isText {
			if v, err = read(s); err != nil {
				err = fmt.Errorf("read %s: %v: %w", name, err, atoll.ErrInvalid)
			}
			return v, true, err
		}
	}
	return nil, false, nil
}
