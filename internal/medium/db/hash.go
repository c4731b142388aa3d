package db

import "bytes"

// HSet sets a field of a hash to a value, which the database keeps, and reports
// whether the field is new.
func (tx *Tx) HSet(key, field []byte, v Value) (bool, error) {
	return tx.hset(key, field, v, "hset", false)
}

// hset stores a field, which with keep keeps its expiry.
func (tx *Tx) hset(key, field []byte, v Value, event string, keep bool) (bool, error) {
	r, err := tx.getFor(Hash, key, field)
	if err != nil {
		return false, err
	}
	tx.begin(r, Hash)
	if tx.overdue(r.row, field) {
		tx.removeField(r.row, field)
		tx.event('h', "hexpired", r)
	} else if !keep && r.row.times.count > 0 {
		tx.setFieldTime(r.row, field, 0)
	}
	fresh := tx.putElement(r.row, field, v)
	tx.changed(r, 'h', event)
	return fresh, nil
}

// HGet returns the value of a field; nil if there is none.
func (tx *Tx) HGet(key, field []byte) (Value, error) {
	r, err := tx.getFor(Hash, key, field)
	if err != nil || r.row.kind == None || tx.overdue(r.row, field) {
		return nil, err
	}
	return tx.elementValue(r.row, field), nil
}

// HLook is HGet for those who use the value at once: it is valid until the next call.
func (tx *Tx) HLook(key, field []byte) (Value, error) {
	r, err := tx.getFor(Hash, key, field)
	if err != nil || r.row.kind == None || tx.overdue(r.row, field) {
		return nil, err
	}
	return tx.peekElement(r.row, field), nil
}

// HDel removes a field and reports whether there was one.
func (tx *Tx) HDel(key, field []byte) (bool, error) { return tx.remove(Hash, key, field, 'h', "hdel") }

// remove removes an element of a hash or a set.
func (tx *Tx) remove(kind Kind, key, name []byte, class byte, event string) (bool, error) {
	r, err := tx.getFor(kind, key, name)
	if err != nil || r.row.kind == None {
		return false, err
	}
	if tx.elementValue(r.row, name) == nil || tx.overdue(r.row, name) {
		return false, nil
	}
	tx.removeField(r.row, name)
	tx.changed(r, class, event)
	return true, nil
}

// HIncrBy adds to an integer in a field, 0 if there is none, and returns the sum.
func (tx *Tx) HIncrBy(key, field []byte, delta int64) (int64, error) {
	v, err := tx.HGet(key, field)
	if err != nil {
		return 0, err
	}
	sum, err := addToValue(v, delta)
	if err != nil {
		return 0, err
	}
	_, err = tx.hset(key, field, sameType(v, IntValue(sum)), "hincrby", true)
	return sum, err
}

// HIncrByFloat adds to a number in a field, 0 if there is none, and returns the
// sum's text.
func (tx *Tx) HIncrByFloat(key, field []byte, delta string) ([]byte, error) {
	v, err := tx.HGet(key, field)
	if err != nil {
		return nil, err
	}
	sum, err := addFloats(v, delta)
	if err != nil {
		return nil, err
	}
	_, err = tx.hset(key, field, sum, "hincrbyfloat", true)
	return sum.Text(), err
}

// Len returns how many elements a collection has; 0 if there is none.
func (tx *Tx) Len(kind Kind, key []byte) (int64, error) {
	r, err := tx.get(kind, key)
	if err != nil {
		return 0, err
	}
	r.row.whole = true
	return tx.length(r.row), nil
}

// Each walks over the fields of a hash with their values, or the members of a set
// or sorted set, in the order of their names or backwards, until fn returns false.
// fn must not change anything. It gets copies.
func (tx *Tx) Each(kind Kind, key []byte, low, high Bound, back bool, fn func(name []byte, v Value) bool) error {
	r, err := tx.get(kind, key)
	if err != nil {
		return err
	}
	r.row.whole = true
	if r.row.kind == None {
		return nil
	}
	if tx.mayBeOverdue(r.row) {
		tx.eachField(r.row, low, high, back, func(name []byte, v Value, _ int64) bool { return fn(name, v) })
		return nil
	}
	if r.row.packed != nil && !back {
		for rest := packed(bytes.Clone(r.row.packed.between(low, high))); len(rest) > 0; {
			var name, val []byte
			if name, val, rest = rest.cut(); !fn(name, val) {
				break
			}
		}
		return nil
	}
	it := tx.elements(r.row, low, high, back)
	defer it.close()
	for it.next() {
		if !fn(append([]byte{}, it.key[9:]...), append(Value(nil), it.val...)) {
			break
		}
	}
	return nil
}
