package value

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Assign stores a plain value in what dst points at and turns it into that type,
// as callers from languages without types need it: numbers become texts and texts
// of numbers numbers, "" is 0, bytes and texts are one another, maps fill structs
// by the names of their fields in any case. ErrInvalid when that makes no sense.
func Assign(dst, x any) error { return assign(reflect.ValueOf(dst).Elem(), x) }

func assign(dst reflect.Value, x any) error {
	if dst.Kind() == reflect.Interface {
		dst.SetZero()
		if x != nil {
			dst.Set(reflect.ValueOf(x))
		}
		return nil
	}
	if dst.Kind() == reflect.Pointer {
		if x == nil {
			dst.SetZero()
			return nil
		}
		dst.Set(reflect.New(dst.Type().Elem()))
		return assign(dst.Elem(), x)
	}
	if x == nil {
		dst.SetZero()
		return nil
	}
	if dst.Type() == reflect.TypeFor[time.Time]() {
		return assignTime(dst, x)
	}
	switch dst.Kind() {
	case reflect.String:
		if s, ok := text(x); ok {
			dst.SetString(s)
			return nil
		}
	case reflect.Bool:
		if b, ok := x.(bool); ok {
			dst.SetBool(b)
			return nil
		}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		if i, ok := whole(x); ok && !dst.OverflowInt(i) {
			dst.SetInt(i)
			return nil
		}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		if i, ok := whole(x); ok && i >= 0 && !dst.OverflowUint(uint64(i)) {
			dst.SetUint(uint64(i))
			return nil
		}
	case reflect.Float32, reflect.Float64:
		if f, ok := number(x); ok {
			dst.SetFloat(f)
			return nil
		}
	case reflect.Slice:
		return assignSlice(dst, x)
	case reflect.Map:
		return assignMap(dst, x)
	case reflect.Struct:
		return assignStruct(dst, x)
	}
	return mismatch(dst, x)
}

func mismatch(dst reflect.Value, x any) error {
	return fmt.Errorf("%s where %s is wanted: %w", describe(x), typeName(dst.Type()), atoll.ErrInvalid)
}

// describe is what people call a value, shortened.
func describe(x any) string {
	switch x.(type) {
	case []byte, []any, map[string]any: // whose text may be very long
		return typeName(reflect.TypeOf(x))
	}
	s := fmt.Sprintf("%v", x)
	if len(s) > 40 {
		s = s[:40] + "…"
	}
	return fmt.Sprintf("%s %q", typeName(reflect.TypeOf(x)), s)
}

func typeName(t reflect.Type) string {
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "a boolean"
	case reflect.Float32, reflect.Float64:
		return "a number"
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "bytes"
		}
		return "a list"
	case reflect.Map, reflect.Struct:
		return "an object"
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return "an integer from 0 on"
	}
	return "an integer"
}

func text(x any) (string, bool) {
	switch x := x.(type) {
	case string:
		return x, true
	case []byte:
		return string(x), true
	case int64:
		return strconv.FormatInt(x, 10), true
	case float64:
		return strconv.FormatFloat(x, 'g', -1, 64), true
	}
	return "", false
}

func whole(x any) (int64, bool) {
	switch x := x.(type) {
	case int64:
		return x, true
	case float64:
		return int64(x), x == math.Trunc(x) && math.Abs(x) < 1<<63
	case string:
		if x == "" {
			return 0, true
		}
		i, err := strconv.ParseInt(x, 10, 64)
		return i, err == nil
	}
	return 0, false
}

func number(x any) (float64, bool) {
	switch x := x.(type) {
	case float64:
		return x, true
	case int64:
		return float64(x), true
	}
	return 0, false
}

func assignTime(dst reflect.Value, x any) error {
	switch x := x.(type) {
	case time.Time:
		dst.Set(reflect.ValueOf(x))
		return nil
	case string:
		if t, err := time.Parse(time.RFC3339Nano, x); err == nil {
			dst.Set(reflect.ValueOf(t))
			return nil
		}
	}
	return fmt.Errorf("%s where a time is wanted: %w", describe(x), atoll.ErrInvalid)
}

func assignSlice(dst reflect.Value, x any) error {
	if dst.Type().Elem().Kind() == reflect.Uint8 {
		switch x := x.(type) {
		case []byte:
			dst.SetBytes(x)
			return nil
		case string:
			dst.SetBytes([]byte(x))
			return nil
		}
		return mismatch(dst, x)
	}
	list, ok := x.([]any)
	if !ok {
		return mismatch(dst, x)
	}
	out := reflect.MakeSlice(dst.Type(), len(list), len(list))
	for i, e := range list {
		if err := assign(out.Index(i), e); err != nil {
			return err
		}
	}
	dst.Set(out)
	return nil
}

func assignMap(dst reflect.Value, x any) error {
	m, ok := x.(map[string]any)
	if !ok || dst.Type().Key().Kind() != reflect.String {
		return mismatch(dst, x)
	}
	out := reflect.MakeMapWithSize(dst.Type(), len(m))
	for k, e := range m {
		v := reflect.New(dst.Type().Elem()).Elem()
		if err := assign(v, e); err != nil {
			return err
		}
		out.SetMapIndex(reflect.ValueOf(k).Convert(dst.Type().Key()), v)
	}
	dst.Set(out)
	return nil
}

func assignStruct(dst reflect.Value, x any) error {
	m, ok := x.(map[string]any)
	if !ok {
		return mismatch(dst, x)
	}
	for i := range dst.NumField() {
		f := dst.Type().Field(i)
		if f.Anonymous {
			if err := assignStruct(dst.Field(i), x); err != nil {
				return err
			}
			continue
		}
		name, _ := fieldName(f)
		if name == "" {
			continue
		}
		e, ok := m[name]
		if !ok {
			for k := range m {
				if strings.EqualFold(k, name) {
					e, ok = m[k], true
				}
			}
		}
		if !ok {
			continue
		}
		if err := assign(dst.Field(i), e); err != nil {
			return fmt.Errorf("field %s: %w", name, err)
		}
	}
	return nil
}
