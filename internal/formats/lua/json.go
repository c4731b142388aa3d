package lua

import (
	"fmt"
	"math"
)

// jsonSettings belong to one instance of the library cjson. Switches are 0 or 1.
type jsonSettings struct {
	sparseConvert, sparseRatio, sparseSafe int
	encodeDepth, decodeDepth               int
	precision                              int
	keepBuffer                             int // keepBuffer has no effect.
	encodeInvalid                          int // encodeInvalid may also be invalidAsNull.
	decodeInvalid                          int
}

const invalidAsNull = 2

func (s *State) newJSON() *Table {
	c := &jsonSettings{sparseRatio: 2, sparseSafe: 10, encodeDepth: 1000, decodeDepth: 1000, precision: numberDigits, keepBuffer: 1, decodeInvalid: 1}
	lib := s.Register(s.NewTable(0, 0), []Entry{
		{"encode", c.encode},
		{"decode", c.decode},
		{"encode_sparse_array", configure(switchSetting(&c.sparseConvert), integerSetting(&c.sparseRatio, 0, math.MaxInt32), integerSetting(&c.sparseSafe, 0, math.MaxInt32))},
		{"encode_max_depth", configure(integerSetting(&c.encodeDepth, 1, math.MaxInt32))},
		{"decode_max_depth", configure(integerSetting(&c.decodeDepth, 1, math.MaxInt32))},
		{"encode_number_precision", configure(integerSetting(&c.precision, 1, numberDigits))},
		{"encode_keep_buffer", configure(switchSetting(&c.keepBuffer))},
		{"encode_invalid_numbers", configure(switchSetting(&c.encodeInvalid, "null"))},
		{"decode_invalid_numbers", configure(switchSetting(&c.decodeInvalid))},
		{"new", func(s *State) int { return s.Return(s.newJSON().Value()) }},
	})
	s.SetField(lib, "null", Value{ref: nullTag{}})
	s.SetField(lib, "_NAME", s.String("cjson"))
	s.SetField(lib, "_VERSION", s.String("2.1.0"))
	return lib
}

// setting changes itself to an argument, unless that is nil, and returns its value.
type setting func(s *State, arg int) Value

// configure returns a function with one argument and one result for each setting.
func configure(settings ...setting) Native {
	return func(s *State) int {
		s.argCheck(s.ArgCount() <= len(settings), len(settings)+1, "found too many arguments")
		for i, set := range settings {
			if s.ArgCount() == i {
				s.Push(Value{})
			}
			v := set(s, i+1)
			s.args()[i] = v
		}
		return len(settings)
	}
}

func integerSetting(p *int, lowest, limit int) setting {
	return func(s *State, arg int) Value {
		if !s.Arg(arg).IsNil() {
			n := s.intArg(arg)
			s.argCheck(lowest <= n && n <= limit, 1, fmt.Sprintf("expected integer between %d and %d", lowest, limit))
			*p = n
		}
		return Int(*p)
	}
}

func switchSetting(p *int, more ...string) setting {
	words := append([]string{"off", "on"}, more...)
	return func(s *State, arg int) Value {
		switch v := s.Arg(arg); {
		case v.Type() == TypeBoolean:
			*p = 0
			if v.Truth() {
				*p = 1
			}
		case !v.IsNil():
			*p = s.optionArg(arg, s.stringArg(arg), words...)
		}
		if *p > 1 {
			return s.String(words[*p])
		}
		return Bool(*p == 1)
	}
}
