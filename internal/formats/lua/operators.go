package lua

import (
	"fmt"
	"math"
)

// This file implements the operators on values of any type, with their coercions and metamethods.

// maxIndexChain limits how many __index or __newindex tables one access follows.
const maxIndexChain = 100

func (s *State) metatable(v Value) *Table {
	switch p := v.ref.(type) {
	case *Table:
		return p.meta
	case *str:
		return s.stringMeta
	}
	return nil
}

func (s *State) metamethod(v Value, event string) Value {
	if meta := s.metatable(v); meta != nil {
		return meta.Field(event)
	}
	return Value{}
}

// eitherMetamethod returns the metamethod of the first operand that has one.
func (s *State) eitherMetamethod(x, y Value, event string) Value {
	if handler := s.metamethod(x, event); !handler.IsNil() {
		return handler
	}
	return s.metamethod(y, event)
}

// commonMetamethod returns the metamethod that both operands have, or nil.
func (s *State) commonMetamethod(x, y Value, event string) Value {
	if handler := s.metamethod(x, event); rawEqual(handler, s.metamethod(y, event)) {
		return handler
	}
	return Value{}
}

// Index returns container[key], with metamethods.
func (s *State) Index(container, key Value) Value {
	operand := 0
	for range maxIndexChain {
		t := container.AsTable()
		if t != nil {
			if v := t.Get(key); !v.IsNil() {
				return v
			}
		}
		switch handler := s.metamethod(container, "__index"); {
		case handler.Type() == TypeFunction:
			return s.Call(handler, container, key)
		case !handler.IsNil():
			container, operand = handler, noOperand
		case t == nil:
			s.failOperand("index", container, operand)
		default:
			return Value{}
		}
	}
	s.fail("loop in gettable")
	return Value{}
}

func (s *State) setIndex(container, key, value Value) {
	operand := 0
	for range maxIndexChain {
		handler := s.metamethod(container, "__newindex")
		if t := container.AsTable(); t != nil {
			s.checkWritable(t)
			if place := s.place(t, key); !place.IsNil() || handler.IsNil() {
				*place = value
				return
			}
		} else if handler.IsNil() {
			s.failOperand("index", container, operand)
		}
		if handler.Type() == TypeFunction {
			s.Call(handler, container, key, value)
			return
		}
		container, operand = handler, noOperand
	}
	s.fail("loop in settable")
}

func arithmetic(op opcode, x, y float64) float64 {
	switch op {
	case opAdd:
		return x + y
	case opSubtract:
		return x - y
	case opMultiply:
		return x * y
	case opDivide:
		return x / y
	case opModulo:
		return x - float64(math.Floor(x/y)*y) // the conversion forbids a fused multiply-add
	case opPower:
		return power(x, y)
	}
	return -x
}

func (s *State) arithmetic(op opcode, x, y Value) Value {
	a, xIsNumber := x.ToNumber()
	b, yIsNumber := y.ToNumber()
	if xIsNumber && yIsNumber {
		return Number(arithmetic(op, a, b))
	}
	event := [...]string{"__add", "__sub", "__mul", "__div", "__mod", "__pow", "__unm"}[op-opAdd]
	handler := s.eitherMetamethod(x, y, event)
	if handler.IsNil() && xIsNumber {
		s.failOperand("perform arithmetic on", y, 1)
	} else if handler.IsNil() {
		s.failOperand("perform arithmetic on", x, 0)
	}
	return s.Call(handler, x, y)
}

func (s *State) length(v Value) int {
	if t := v.AsTable(); t != nil {
		return t.Len()
	}
	text, ok := v.AsString()
	if !ok {
		s.failOperand("get length of", v, 0)
	}
	return len(text)
}

func compareNumbers(op opcode, x, y float64) bool {
	switch op {
	case opEqual:
		return x == y
	case opLess:
		return x < y
	}
	return x <= y
}

func (s *State) compare(op opcode, x, y Value) bool {
	if op == opEqual {
		return s.equal(x, y)
	}
	kind := x.Type()
	switch {
	case kind != y.Type():
		s.fail(fmt.Sprintf("attempt to compare %s with %s", kind, y.Type()))
	case kind == TypeNumber:
		return compareNumbers(op, x.num, y.num)
	case kind == TypeString && op == opLess:
		return x.ref.(*str).text < y.ref.(*str).text
	case kind == TypeString:
		return x.ref.(*str).text <= y.ref.(*str).text
	}
	if op == opLessEqual {
		if handler := s.commonMetamethod(x, y, "__le"); !handler.IsNil() {
			return s.Call(handler, x, y).Truth()
		}
		x, y = y, x // x <= y is computed as not (y < x).
	}
	handler := s.commonMetamethod(x, y, "__lt")
	if handler.IsNil() {
		s.fail(fmt.Sprintf("attempt to compare two %s values", kind))
	}
	return s.Call(handler, x, y).Truth() == (op == opLess)
}

func (s *State) equal(x, y Value) bool {
	if rawEqual(x, y) {
		return true
	}
	if x.AsTable() == nil || y.AsTable() == nil {
		return false
	}
	handler := s.commonMetamethod(x, y, "__eq")
	return !handler.IsNil() && s.Call(handler, x, y).Truth()
}

func isText(v Value) bool {
	_, isString := v.ref.(*str)
	return isString || v.isNumber()
}

// concat joins the values in the slots first to last, from the right. It overwrites them.
func (s *State) concat(first, last int) Value {
	t := s.thread
	for last > first {
		from := last + 1
		for from > first && isText(t.stack[from-1]) {
			from--
		}
		if from < last {
			t.stack[from], last = s.join(t.stack[from:last+1]), from
			continue
		}
		x, y := t.stack[last-1], t.stack[last]
		handler := s.eitherMetamethod(x, y, "__concat")
		if handler.IsNil() && isText(x) {
			s.failOperand("concatenate", y, last-first)
		} else if handler.IsNil() {
			s.failOperand("concatenate", x, last-1-first)
		}
		last--
		t.put(last, s.Call(handler, x, y))
	}
	return t.stack[first]
}

// join concatenates strings and numbers with a single allocation of text.
func (s *State) join(parts []Value) Value {
	var space [128]byte
	numbers, size := space[:0], 0 // numbers holds the text of each number, prefixed by its length.
	for _, v := range parts {
		if text, ok := v.AsString(); ok {
			size += len(text)
			continue
		}
		at := len(numbers)
		numbers = appendNumber(append(numbers, 0), v.num)
		numbers[at] = byte(len(numbers) - at - 1)
		size += int(numbers[at])
	}
	b := s.exactBuffer(size)
	for _, v := range parts {
		s.Poll()
		if text, ok := v.AsString(); ok {
			b.add(text)
		} else {
			end := 1 + int(numbers[0])
			b.bytes, numbers = append(b.bytes, numbers[1:end]...), numbers[end:]
		}
	}
	return b.finish()
}
