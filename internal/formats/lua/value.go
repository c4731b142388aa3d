package lua

import "fmt"

// Type is the type of a value.
type Type uint8

// These are Lua's types.
const (
	TypeNil Type = iota
	TypeBoolean
	TypeNumber
	TypeString
	TypeTable
	TypeFunction
	TypeUserdata
	TypeThread
)

// String returns the name that scripts know the type by.
func (t Type) String() string {
	return [...]string{"nil", "boolean", "number", "string", "table", "function", "userdata", "thread"}[t]
}

// Value is a Lua value. The zero Value is nil.
type Value struct {
	ref any // ref is nil, a tag, or a pointer to an object.
	num float64
}

// Tags have no size, so values that carry them need no allocation.
type (
	numberTag struct{}
	trueTag   struct{}
	falseTag  struct{}
	nullTag   struct{} // nullTag marks cjson.null, the only userdata.
)

// object is the common part of values that have an identity.
type object struct {
	id   uint32 // id stands in for the address.
	mark uint32 // mark identifies the last measurement that reached the object.
}

// str is a string. Equal strings need not be the same object.
type str struct {
	text   string
	hash   uint32
	mark   uint32
	hashed bool
	shared bool // A shared string belongs to a Chunk or the host, and is never counted or modified.
}

// Native is a function written in Go. It reads its arguments from the state, pushes its results,
// and returns how many it has pushed.
type Native func(s *State) int

type function struct {
	object
	proto    *prototype // proto is nil for a native function.
	cells    []*cell
	native   Native
	bound    Value    // A native function keeps this value alive.
	iterator iterator // iterator marks the native functions that loops run without a call.
}

type iterator uint8

const (
	iteratesPairs iterator = iota + 1
	iteratesArray
)

// cell holds a local variable that closures share.
type cell struct {
	value Value
	mark  uint32
}

// Number returns a number as a value.
func Number(f float64) Value { return Value{numberTag{}, f} }

// Int returns an integer as a value.
func Int(i int) Value { return Value{numberTag{}, float64(i)} }

// Bool returns a boolean as a value.
func Bool(b bool) Value {
	if b {
		return Value{ref: trueTag{}}
	}
	return Value{ref: falseTag{}}
}

// Constant returns a string that belongs to no state and counts against no limit.
func Constant(text string) Value {
	return Value{ref: &str{text: text, hash: hashString(text), hashed: true, shared: true}}
}

// Type returns the type of the value.
func (v Value) Type() Type {
	switch v.ref.(type) {
	case numberTag:
		return TypeNumber
	case *str:
		return TypeString
	case *Table:
		return TypeTable
	case trueTag, falseTag:
		return TypeBoolean
	case *function:
		return TypeFunction
	case *thread:
		return TypeThread
	case nullTag:
		return TypeUserdata
	}
	return TypeNil
}

// IsNil reports whether the value is nil.
func (v Value) IsNil() bool { return v.ref == nil }

// Truth reports whether the value is neither nil nor false.
func (v Value) Truth() bool {
	_, isFalse := v.ref.(falseTag)
	return v.ref != nil && !isFalse
}

func (v Value) isNumber() bool {
	_, ok := v.ref.(numberTag)
	return ok
}

// AsNumber returns the value if it is a number.
func (v Value) AsNumber() (float64, bool) { return v.num, v.isNumber() }

// AsString returns the value if it is a string.
func (v Value) AsString() (string, bool) {
	if p, ok := v.ref.(*str); ok {
		return p.text, true
	}
	return "", false
}

// AsTable returns the value if it is a table, and otherwise nil.
func (v Value) AsTable() *Table {
	t, _ := v.ref.(*Table)
	return t
}

// ToNumber returns a number, or the number that a string spells.
func (v Value) ToNumber() (float64, bool) {
	if p, ok := v.ref.(*str); ok {
		return parseNumber(p.text)
	}
	return v.AsNumber()
}

// ToString returns a string, or the text of a number.
func (v Value) ToString() (string, bool) {
	if v.isNumber() {
		var space [32]byte
		return string(appendNumber(space[:0], v.num)), true
	}
	return v.AsString()
}

// String describes the value as tostring does, without calling a metamethod.
func (v Value) String() string {
	switch v.ref.(type) {
	case nil:
		return "nil"
	case trueTag:
		return "true"
	case falseTag:
		return "false"
	case nullTag:
		return "userdata: (nil)"
	}
	if text, ok := v.ToString(); ok {
		return text
	}
	return fmt.Sprintf("%s: 0x%012x", v.Type(), 0x7f0000000000+uint64(v.id())*16)
}

func (v Value) id() uint32 {
	switch p := v.ref.(type) {
	case *Table:
		return p.id
	case *function:
		return p.id
	case *thread:
		return p.id
	}
	return 0
}

func rawEqual(a, b Value) bool {
	switch x := a.ref.(type) {
	case numberTag:
		return b.isNumber() && a.num == b.num
	case *str:
		y, ok := b.ref.(*str)
		return ok && (x == y || x.text == y.text)
	}
	return a.ref == b.ref
}

// hashString decides the order in which next visits string keys, so it cannot be seeded.
func hashString(text string) uint32 {
	h := uint32(len(text))
	for i := len(text) - 1; i >= 0; i-- {
		h ^= h<<5 + h>>2 + uint32(text[i])
	}
	return h
}

func (p *str) hashCode() uint32 {
	if !p.hashed {
		p.hash, p.hashed = hashString(p.text), true
	}
	return p.hash
}
