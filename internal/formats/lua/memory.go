package lua

import (
	"errors"
	"strings"
	"unsafe"
)

// Go's collector frees the memory; this file only counts it. Each allocation is added to an
// estimate first. When the estimate passes a threshold, it is replaced by the size of what is
// still reachable, so garbage does not count against the limit.

// ErrMemory aborts a script, or a compilation, that needs more memory than its limit.
var ErrMemory = errors.New("not enough memory")

const (
	valueBytes    = int(unsafe.Sizeof(Value{}))
	slotBytes     = int(unsafe.Sizeof(slot{}))
	tableBytes    = int(unsafe.Sizeof(Table{}))
	cellBytes     = int(unsafe.Sizeof(cell{}))
	functionBytes = int(unsafe.Sizeof(function{}))
	threadBytes   = int(unsafe.Sizeof(thread{}))
	frameBytes    = int(unsafe.Sizeof(frame{}))
	stringBytes   = int(unsafe.Sizeof(str{})) + 16 // The 16 bytes allow for rounding up the text's allocation.
	pointerBytes  = 8

	// measureAfter is the minimum allocation between two measurements.
	measureAfter = 1 << 20
)

// charge accounts for n bytes that are about to be allocated.
func (s *State) charge(n int) {
	s.used += n
	if s.used > s.threshold {
		s.measure(n)
	}
}

// Hold accounts for n bytes outside of any value, until the running native function returns.
func (s *State) Hold(n int) {
	s.charge(n)
	s.held += n
}

// Retain accounts for n bytes outside of any value, until Run returns.
func (s *State) Retain(n int) {
	s.charge(n)
	s.retained += n
}

// Memory returns an upper bound of the bytes that the state uses.
func (s *State) Memory() int { return s.used }

// measure sets the estimate to what is reachable plus what is about to be allocated.
func (s *State) measure(wanted int) {
	s.epoch++
	m := marker{epoch: s.epoch, bytes: s.held + s.retained + wanted}
	for _, t := range []*Table{s.Globals, s.Registry, s.stringMeta} {
		m.reachTable(t)
	}
	m.reach(Value{ref: s.main})
	m.reach(Value{ref: s.thread})
	for n := 0; len(m.pending) > 0; n++ {
		last := len(m.pending) - 1
		next := m.pending[last]
		m.pending = m.pending[:last]
		m.scan(next)
		if n%1024 == 0 {
			s.Poll()
		}
	}
	if m.bytes > s.options.MemoryLimit {
		s.Abort(ErrMemory)
	}
	s.used = m.bytes
	s.threshold = min(s.used+max(s.used/2, measureAfter), s.options.MemoryLimit)
	if s.options.OnMemory != nil {
		if err := s.options.OnMemory(s.used, s.threshold); err != nil {
			s.Abort(err)
		}
	}
}

// marker adds up the sizes of reachable objects, without recursion.
type marker struct {
	epoch   uint32
	bytes   int
	pending []any
}

// first marks an object, and reports whether it was not marked yet.
func (m *marker) first(mark *uint32) bool {
	was := *mark
	*mark = m.epoch
	return was != m.epoch
}

func (m *marker) reachTable(t *Table) {
	if t != nil {
		m.reach(t.Value())
	}
}

func (m *marker) reach(v Value) {
	var mark *uint32
	switch p := v.ref.(type) {
	case *str:
		if !p.shared && m.first(&p.mark) {
			m.bytes += stringBytes + len(p.text)
		}
		return
	case *Table:
		mark = &p.mark
	case *function:
		mark = &p.mark
	case *thread:
		mark = &p.mark
	case *cell:
		mark = &p.mark
	default:
		return
	}
	if m.first(mark) {
		m.pending = append(m.pending, v.ref)
	}
}

func (m *marker) scan(ref any) {
	switch p := ref.(type) {
	case *Table:
		m.bytes += tableBytes + len(p.array)*valueBytes + len(p.slots)*slotBytes
		m.reachTable(p.meta)
		for _, v := range p.array {
			m.reach(v)
		}
		for i := range p.slots {
			m.reach(p.slots[i].key)
			m.reach(p.slots[i].value)
		}
	case *function:
		m.bytes += functionBytes + len(p.cells)*pointerBytes
		m.reach(p.bound)
		for _, c := range p.cells {
			m.reach(Value{ref: c})
		}
		if p.proto != nil && p.proto.chunk.private && m.first(&p.proto.chunk.mark) {
			m.bytes += p.proto.chunk.bytes
		}
	case *cell:
		m.bytes += cellBytes
		m.reach(p.value)
	case *thread:
		m.bytes += threadBytes + len(p.stack)*valueBytes + cap(p.frames)*frameBytes
		for _, v := range p.stack[:p.top] {
			m.reach(v)
		}
		// What is not counted must not stay reachable for Go either.
		clear(p.stack[p.top:])
		clear(p.frames[len(p.frames):cap(p.frames)])
	}
}

func (s *State) newObject() object {
	s.lastID++
	return object{id: s.lastID}
}

// String returns a copy of a text as a value. A copy keeps no larger string alive.
func (s *State) String(text string) Value {
	s.charge(stringBytes + len(text))
	return Value{ref: &str{text: strings.Clone(text)}}
}

// Bytes returns a copy of bytes as a string value.
func (s *State) Bytes(p []byte) Value {
	s.charge(stringBytes + len(p))
	if len(p) == 0 || len(p) > len(shortStr{}.bytes) {
		return Value{ref: &str{text: string(p)}}
	}
	o := new(shortStr)
	o.text = unsafe.String(&o.bytes[0], copy(o.bytes[:], p))
	return Value{ref: &o.str}
}

// shortStr is a string and its text in one allocation.
type shortStr struct {
	str
	bytes [16]byte
}

// buffer builds a string within the memory limit.
type buffer struct {
	s     *State
	bytes []byte
}

// reserve grows the buffer to hold n more bytes.
func (b *buffer) reserve(n int) {
	if n <= cap(b.bytes)-len(b.bytes) {
		return
	}
	b.s.Poll()
	size := max(len(b.bytes)+n, cap(b.bytes)+cap(b.bytes)/2, 64)
	b.s.Hold(size)
	b.s.held -= cap(b.bytes)
	b.bytes = append(make([]byte, 0, size), b.bytes...)
}

func (b *buffer) add(text string) {
	b.reserve(len(text))
	b.bytes = append(b.bytes, text...)
}

func (b *buffer) addByte(c byte) {
	b.reserve(1)
	b.bytes = append(b.bytes, c)
}

// addText adds a string or a number, and reports whether the value is one.
func (b *buffer) addText(v Value) bool {
	if v.isNumber() {
		var space [32]byte
		b.add(string(appendNumber(space[:0], v.num)))
		return true
	}
	text, ok := v.AsString()
	b.add(text)
	return ok
}

// finish returns the string. The buffer must not be used again.
func (b *buffer) finish() (v Value) {
	if spare := cap(b.bytes) - len(b.bytes); spare > 8+len(b.bytes)/16 {
		v = b.s.Bytes(b.bytes)
	} else {
		b.s.charge(stringBytes)
		v = Value{ref: &str{text: unsafe.String(unsafe.SliceData(b.bytes), len(b.bytes))}}
	}
	b.s.held -= cap(b.bytes)
	return v
}

// exactBuffer returns a buffer for a string whose size is known.
func (s *State) exactBuffer(size int) buffer {
	s.Hold(size)
	return buffer{s, make([]byte, 0, size)}
}

// Collect makes Memory exact.
func (s *State) Collect() { s.measure(0) }
