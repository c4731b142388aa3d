package lua

import (
	"math"
	"math/bits"
)

// Table is a Lua table: an array for the keys 1 to n, and a chained scatter table for the rest.
//
// Scripts observe the layout through next and the length operator, and through them in the output of cjson and
// cmsgpack. So sizes and collisions follow the scheme of "The Implementation of Lua 5.0": the array is the largest
// power of two that is more than half full, and a key that is not in its home slot is displaced by one that belongs
// there.
type Table struct {
	object
	array    []Value
	slots    []slot // The length is zero or a power of two.
	free     int    // All slots from this index on are in use.
	meta     *Table
	readOnly bool
}

// slot keeps its key when the value becomes nil, so that a traversal can go on.
type slot struct {
	key, value Value
	next       int32 // next is the index of the next slot in the chain, plus one.
}

// maxArrayBits limits the array part to 2^26 elements.
const maxArrayBits = 26

// NewTable returns a table with capacity for the given numbers of array elements and other keys.
func (s *State) NewTable(elements, keys int) *Table {
	keys = slotsFor(keys)
	s.charge(tableBytes + elements*valueBytes + keys*slotBytes)
	return &Table{object: s.newObject(), array: make([]Value, elements), slots: make([]slot, keys), free: keys}
}

func slotsFor(keys int) int {
	if keys == 0 {
		return 0
	}
	return 1 << bits.Len(uint(keys-1))
}

// Value returns the table as a value.
func (t *Table) Value() Value { return Value{ref: t} }

// SetMetatable sets the metatable.
func (t *Table) SetMetatable(meta *Table) { t.meta = meta }

// Freeze makes the table, its metatable and all tables in them read-only for scripts.
func (t *Table) Freeze() {
	for pending := []*Table{t}; len(pending) > 0; {
		t, pending = pending[len(pending)-1], pending[:len(pending)-1]
		if t == nil || t.readOnly {
			continue
		}
		t.readOnly = true
		pending = append(pending, t.meta)
		for _, v := range t.All {
			pending = append(pending, v.AsTable())
		}
	}
}

// mainPosition returns the slot where the chain of a key begins.
func (t *Table) mainPosition(key Value) int {
	mask := uint32(len(t.slots) - 1)
	switch k := key.ref.(type) {
	case *str:
		return int(k.hashCode() & mask)
	case numberTag:
		if key.num == 0 {
			return 0
		}
		b := math.Float64bits(key.num)
		return int((uint32(b) + uint32(b>>32)) % (mask | 1))
	case trueTag:
		return int(1 & mask)
	}
	return int(key.id() % (mask | 1))
}

// find returns the index of the slot that has a key, or -1.
func (t *Table) find(key Value) int {
	if len(t.slots) == 0 {
		return -1
	}
	if k, ok := key.ref.(*str); ok {
		hash := k.hashCode()
		for i := int(hash) & (len(t.slots) - 1); i >= 0; i = int(t.slots[i].next) - 1 {
			if other, ok := t.slots[i].key.ref.(*str); ok && (other == k || other.hash == hash && other.text == k.text) {
				return i
			}
		}
		return -1
	}
	if key.IsNil() {
		return -1
	}
	i := t.mainPosition(key)
	for i >= 0 && !rawEqual(key, t.slots[i].key) {
		i = int(t.slots[i].next) - 1
	}
	return i
}

// element returns the place of a key in the array, or nil.
func (t *Table) element(key Value) *Value {
	if i := int(key.num); key.isNumber() && uint(i-1) < uint(len(t.array)) && float64(i) == key.num {
		return &t.array[i-1]
	}
	return nil
}

// Get returns the value of a key, without metamethods.
func (t *Table) Get(key Value) Value {
	if p := t.element(key); p != nil {
		return *p
	}
	if i := t.find(key); i >= 0 {
		return t.slots[i].value
	}
	return Value{}
}

// At is Get for an integer key.
func (t *Table) At(i int) Value {
	if uint(i-1) < uint(len(t.array)) {
		return t.array[i-1]
	}
	return t.Get(Int(i))
}

// Field is Get for a string key.
func (t *Table) Field(name string) Value {
	if len(t.slots) == 0 {
		return Value{}
	}
	for i := int(hashString(name)) & (len(t.slots) - 1); i >= 0; i = int(t.slots[i].next) - 1 {
		if key, ok := t.slots[i].key.ref.(*str); ok && key.text == name {
			return t.slots[i].value
		}
	}
	return Value{}
}

// Set sets the value of a key, without metamethods and even if the table is read-only.
func (s *State) Set(t *Table, key, value Value) { *s.place(t, key) = value }

// SetField is Set for a name that the host has chosen.
func (s *State) SetField(t *Table, name string, value Value) { s.Set(t, s.String(name), value) }

func (s *State) checkWritable(t *Table) {
	if t.readOnly {
		s.fail("Attempt to modify a readonly table")
	}
}

// place returns where the value of a key is stored, and adds the key if it is new.
func (s *State) place(t *Table, key Value) *Value {
	if p := t.element(key); p != nil {
		return p
	}
	if i := t.find(key); i >= 0 {
		return &t.slots[i].value
	}
	if key.IsNil() {
		s.fail("table index is nil")
	}
	if math.IsNaN(key.num) {
		s.fail("table index is NaN")
	}
	if p := t.insert(key); p != nil {
		return p
	}
	s.rebuild(t, key)
	return s.place(t, key)
}

// insert adds a key to the slots. It returns nil if they are full.
func (t *Table) insert(key Value) *Value {
	if len(t.slots) == 0 {
		return nil
	}
	first := t.mainPosition(key)
	occupant := &t.slots[first]
	if occupant.value.IsNil() {
		occupant.key = key
		return &occupant.value
	}
	for t.free > 0 && !t.slots[t.free-1].key.IsNil() {
		t.free--
	}
	if t.free == 0 {
		return nil
	}
	t.free--
	spare, link := &t.slots[t.free], int32(t.free+1)
	before := t.mainPosition(occupant.key)
	if before == first {
		*spare = slot{key: key, next: occupant.next}
		occupant.next = link
		return &spare.value
	}
	for int(t.slots[before].next)-1 != first {
		before = int(t.slots[before].next) - 1
	}
	t.slots[before].next = link
	*spare, *occupant = *occupant, slot{key: key}
	return &occupant.value
}

// rebuild chooses new sizes for a table that has no free slot for a key.
func (s *State) rebuild(t *Table, newKey Value) {
	var byBits [maxArrayBits + 1]int // byBits[i] counts the integer keys that need an array of 2^i.
	total := 0
	count := func(key Value) {
		total++
		if i := int(key.num); key.isNumber() && float64(i) == key.num && 1 <= i && i <= 1<<maxArrayBits {
			byBits[bits.Len(uint(i-1))]++
		}
	}
	count(newKey)
	for key := range t.All {
		count(key)
	}
	size, inArray, sum := 0, 0, 0
	for i, n := range byBits {
		sum += n
		if n > 0 && sum > 1<<i/2 {
			size, inArray = 1<<i, sum
		}
	}
	s.resize(t, size, total-inArray)
}

func (s *State) resize(t *Table, elements, keys int) {
	array, slots := t.array, t.slots
	keys = slotsFor(keys)
	if elements == len(array) {
		s.charge(keys * slotBytes)
	} else {
		s.charge(keys*slotBytes + elements*valueBytes)
		t.array = make([]Value, elements)
		copy(t.array, array)
	}
	t.slots, t.free = make([]slot, keys), keys
	for i := elements; i < len(array); i++ {
		if !array[i].IsNil() {
			s.Set(t, Int(i+1), array[i])
		}
	}
	for i := len(slots) - 1; i >= 0; i-- {
		if !slots[i].value.IsNil() {
			s.Poll() // keys can be chosen to collide
			s.Set(t, slots[i].key, slots[i].value)
		}
	}
}

// Len returns a border: an index whose value is not nil and is followed by nil, or 0.
func (t *Table) Len() int {
	present, absent := 0, len(t.array)
	if absent == 0 || !t.array[absent-1].IsNil() {
		present, absent = absent, absent+1
		for !t.At(absent).IsNil() {
			present, absent = absent, 2*absent
			if absent > math.MaxInt32-2 {
				return t.firstBorder()
			}
		}
	}
	for absent-present > 1 {
		if middle := (present + absent) / 2; t.At(middle).IsNil() {
			absent = middle
		} else {
			present = middle
		}
	}
	return present
}

func (t *Table) firstBorder() (n int) {
	for !t.At(n + 1).IsNil() {
		n++
	}
	return n
}

// entryFrom returns the first entry at or after a position, and the position that follows it.
// Positions count the array and then the slots. The key is nil at the end.
func (t *Table) entryFrom(position int) (key, value Value, next int) {
	for ; position < len(t.array); position++ {
		if !t.array[position].IsNil() {
			return Int(position + 1), t.array[position], position + 1
		}
	}
	for i := position - len(t.array); i < len(t.slots); i++ {
		if e := &t.slots[i]; !e.value.IsNil() {
			return e.key, e.value, len(t.array) + i + 1
		}
	}
	return Value{}, Value{}, 0
}

// All iterates over the keys and values in the order of next.
func (t *Table) All(yield func(key, value Value) bool) {
	key, value, position := t.entryFrom(0)
	for !key.IsNil() && yield(key, value) {
		key, value, position = t.entryFrom(position)
	}
}

// positionAfter returns the position that follows a key, 0 for nil, and -1 for an unknown key.
func (t *Table) positionAfter(key Value) int {
	if key.IsNil() || t.element(key) != nil {
		return int(key.num)
	}
	if i := t.find(key); i >= 0 {
		return len(t.array) + i + 1
	}
	return -1
}

// next returns the entry that follows a key.
func (s *State) next(t *Table, after Value) (key, value Value) {
	position := t.positionAfter(after)
	if position < 0 {
		s.fail("invalid key to 'next'")
	}
	key, value, _ = t.entryFrom(position)
	return key, value
}
