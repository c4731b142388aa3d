package db

import (
	"math/rand/v2"
	"sort"
)

// SAdd adds a member to a set and reports whether it is new.
func (tx *Tx) SAdd(key, member []byte) (bool, error) {
	r, err := tx.getFor(Set, key, member)
	if err != nil {
		return false, err
	}
	tx.begin(r, Set)
	if tx.elementValue(r.row, member) != nil {
		return false, nil
	}
	tx.putElement(r.row, member, nil)
	tx.changed(r, 's', "sadd")
	return true, nil
}

// SRem removes a member and reports whether there was one.
func (tx *Tx) SRem(key, member []byte) (bool, error) {
	return tx.remove(Set, key, member, 's', "srem")
}

// SPop removes the members that Random returns, and returns them.
func (tx *Tx) SPop(key []byte, n int, rng *rand.Rand) ([][]byte, error) {
	names, _, err := tx.Random(Set, key, n, rng)
	if len(names) == 0 {
		return nil, err
	}
	r, _ := tx.get(Set, key)
	if r.row.packed != nil || !tx.movesRest(r.row, int64(len(names))) {
		for _, name := range names {
			tx.SRem(key, name)
		}
		return names, nil
	}
	gone := names
	tx.refill(r, r.row.count-int64(len(gone)), func(next *row, p pair) {
		if name := p.key[collectionPrefix:]; len(gone) > 0 && name == string(gone[0]) {
			gone = gone[1:]
		} else {
			tx.put(tx.blindElement(next, name), nil)
		}
	}, allOf(prefixElement, r.row.id))
	tx.changed(r, 's', "srem")
	return names, nil
}

// SHas reports whether a set has a member.
func (tx *Tx) SHas(key, member []byte) (bool, error) {
	r, err := tx.getFor(Set, key, member)
	if err != nil || r.row.kind == None {
		return false, err
	}
	return tx.peekElement(r.row, member) != nil, nil
}

// Members returns the members of a set or sorted set, or the fields of a hash, in
// the order of their names.
func (tx *Tx) Members(kind Kind, key []byte) ([][]byte, error) {
	var list [][]byte
	err := tx.Each(kind, key, Bound{}, Bound{}, false, func(name []byte, _ Value) bool {
		tx.Hold(len(name))
		list = append(list, name)
		return true
	})
	return list, err
}

// Random returns n different elements of a collection, or all if it has not so
// many, in their order. All are equally likely.
func (tx *Tx) Random(kind Kind, key []byte, n int, rng *rand.Rand) (names [][]byte, values []Value, err error) {
	r, err := tx.get(kind, key)
	if err != nil || r.row.kind == None || n <= 0 {
		return nil, nil, err
	}
	w := r.row
	w.whole = true
	for range min(int64(n), w.count) { // The choice takes memory before any element is read.
		tx.Hold(0)
	}
	if tx.mayBeOverdue(w) {
		names, values = tx.randomFields(w, n, rng)
		return names, values, nil
	}
	pick := tx.choose(int(w.count), n, rng)
	if w.count > rankFar && int64(n) < w.count/(2*rankBlock)+2 && tx.hasRanks() {
		for _, rank := range pick {
			name := tx.nameAt(prefixElement, w, int64(rank))
			names = append(names, name)
			values = append(values, tx.element(w, name).val)
			tx.Hold(len(name) + len(values[len(values)-1]))
		}
		return names, values, nil
	}
	it := tx.elements(w, Bound{}, Bound{}, false)
	defer it.close()
	for i := 0; len(pick) > 0 && it.next(); i++ {
		if i == pick[0] {
			tx.Hold(len(it.key) + len(it.val))
			names = append(names, append([]byte{}, it.key[9:]...))
			values = append(values, append(Value(nil), it.val...))
			pick = pick[1:]
		}
	}
	return names, values, nil
}

// choose offloads a large choice. That gets a generator of its own, since others may use rng meanwhile.
func (tx *Tx) choose(count, n int, rng *rand.Rand) []int {
	if min(n, count) < offloadSteps {
		return choose(count, n, rng)
	}
	var list []int
	own := rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64()))
	tx.Compute(offloadSteps, func() { list = choose(count, n, own) })
	return list
}

// choose returns n of the numbers below count, ascending.
func choose(count, n int, rng *rand.Rand) []int {
	n = min(n, count)
	picked := make(map[int]bool, n)
	list := make([]int, 0, n)
	for i := count - n; i < count; i++ { // Floyd's way
		j := rng.IntN(i + 1)
		if picked[j] {
			j = i
		}
		picked[j] = true
		list = append(list, j)
	}
	sort.Ints(list)
	return list
}

// between returns a random name between two, by the bytes after what they share.
func between(first, last []byte, rng *rand.Rand) []byte {
	n := 0
	for n < len(first) && n < len(last) && first[n] == last[n] {
		n++
	}
	lo, hi := 0, 255
	if n < len(first) {
		lo = int(first[n])
	}
	if n < len(last) {
		hi = max(int(last[n]), lo)
	}
	place := append([]byte{}, last[:n]...)
	return append(place, byte(lo+rng.IntN(hi-lo+1)), byte(rng.IntN(256)), byte(rng.IntN(256)))
}
