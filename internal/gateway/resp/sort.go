package resp

import (
	"bytes"
	"sort"

	"github.com/atollstore/atoll/internal/medium/db"
)

// sorting is what SORT is asked for.
type sorting struct {
	by          []byte
	get         [][]byte
	store       []byte
	offset, n   int64
	desc, alpha bool
}

func (c *conn) sortArgs(a [][]byte) (o sorting, ok bool) {
	o.n = -1
	for i := 2; i < len(a); i++ {
		more := len(a) - 1 - i
		switch {
		case is(a[i], "asc"):
			o.desc = false
		case is(a[i], "desc"):
			o.desc = true
		case is(a[i], "alpha"):
			o.alpha = true
		case is(a[i], "limit") && more >= 2:
			if o.offset, o.n, ok = c.ends(a[i+1], a[i+2]); !ok {
				return o, false
			}
			i += 2
		case is(a[i], "by") && more >= 1:
			i++
			o.by = a[i]
		case is(a[i], "get") && more >= 1:
			i++
			o.get = append(o.get, a[i])
		case is(a[i], "store") && more >= 1 && is(a[0], "sort"):
			i++
			o.store = a[i]
		default:
			c.fail(msgSyntax)
			return o, false
		}
	}
	return o, true
}

// sortItemBytes is the size of an item.
const sortItemBytes = 64

// item is an element with what it is sorted by.
type item struct {
	name   []byte
	weight float64
	text   []byte
	none   bool // there is nothing to sort it by
}

func (c *conn) sort(tx *db.Tx, a [][]byte) {
	o, ok := c.sortArgs(a)
	if !ok {
		return
	}
	left := c.resultAllowance()
	items, kind, err := c.items(tx, a[1], &left)
	if err != nil {
		c.err(err)
		return
	}
	if left.exceeded() {
		c.fail(msgResultTooLarge)
		return
	}
	if o.by == nil || bytes.IndexByte(o.by, '*') >= 0 {
		for i := range items {
			tx.Step(1)
			it := &items[i]
			it.text = it.name
			if o.by != nil {
				it.text = lookUp(tx, o.by, it.name)
				tx.Hold(len(it.text))
				if it.none = it.text == nil; !left.take(it.text) {
					c.fail(msgResultTooLarge)
					return
				}
			}
			if !o.alpha && len(it.text) > 0 {
				if it.weight, ok = parseLooseFloat(it.text); !ok {
					c.fail("ERR One or more scores can't be converted into double")
					return
				}
			}
		}
		tx.Compute(len(items), func() { sort.SliceStable(items, func(i, j int) bool { return o.less(&items[i], &items[j]) }) })
	} else if o.desc && (kind != db.Set || o.store != nil || c.fd < 0) { // in its own order, which Redis's sets have only there
		for i, j := 0, len(items)-1; i < j; i, j = i+1, j-1 {
			items[i], items[j] = items[j], items[i]
		}
	}
	from := min(max(o.offset, 0), int64(len(items)))
	to := int64(len(items))
	if o.n >= 0 && o.n < to-from {
		to = from + o.n
	}
	c.sorted(tx, o, items[from:to])
}

func (o *sorting) less(a, b *item) bool {
	var cmp int
	switch {
	case o.alpha && a.none != b.none:
		cmp = 1
		if a.none {
			cmp = -1
		}
	case o.alpha:
		cmp = bytes.Compare(a.text, b.text)
	case a.weight < b.weight:
		cmp = -1
	case a.weight > b.weight:
		cmp = 1
	}
	if cmp == 0 && !(o.alpha && o.by != nil && a.none) {
		cmp = bytes.Compare(a.name, b.name)
	}
	return cmp < 0 != o.desc && cmp != 0
}

// items returns the elements of a list, set or sorted set, until they exceed the allowance.
func (c *conn) items(tx *db.Tx, key []byte, left *allowance) (items []item, kind db.Kind, err error) {
	add := func(name []byte) bool {
		tx.Hold(len(name))
		items = append(items, item{name: name})
		return left.take(name)
	}
	if kind = tx.Kind(key); kind == db.List || kind == db.Set || kind == db.ZSet {
		n, _ := tx.Len(kind, key) // The key is of this kind.
		tx.Reserve(int(n) * sortItemBytes)
		items = make([]item, 0, n)
	}
	switch kind {
	case db.None:
	case db.List:
		err = tx.Range(key, 0, -1, func(v db.Value) bool { return add(v.Text()) })
	case db.Set:
		err = tx.Each(kind, key, db.Bound{}, db.Bound{}, false, func(m []byte, _ db.Value) bool { return add(m) })
	case db.ZSet:
		err = tx.ZRanks(key, 0, -1, false, func(m []byte, _ db.Score) bool { return add(m) })
	default:
		err = db.ErrType
	}
	return items, kind, err
}

// lookUp returns what a pattern means for an element: the string, or with "->field"
// the field of a hash, whose key is the pattern with the element for its star. "#"
// is the element itself.
func lookUp(tx *db.Tx, pattern, name []byte) []byte {
	if string(pattern) == "#" {
		return name
	}
	star := bytes.IndexByte(pattern, '*')
	if star < 0 {
		return nil
	}
	rest := pattern[star+1:]
	var field []byte
	if i := bytes.Index(rest, []byte("->")); i >= 0 && i+2 < len(rest) {
		rest, field = rest[:i], rest[i+2:]
	}
	key := append(append(bytes.Clone(pattern[:star]), name...), rest...)
	var v db.Value
	tx.ForgetReads()
	if field != nil {
		v, _ = tx.HGet(key, field)
	} else {
		v, _ = tx.Get(key)
	}
	return v.Text()
}

// sorted answers with the elements, or what GET wants of them, or stores it.
func (c *conn) sorted(tx *db.Tx, o sorting, items []item) {
	if len(o.get) == 0 {
		o.get = [][]byte{[]byte("#")}
	}
	out, left := make([][]byte, 0, len(items)), c.resultAllowance()
	for _, it := range items {
		for _, g := range o.get {
			v := lookUp(tx, g, it.name)
			tx.Hold(len(v))
			if out = append(out, v); !left.take(v) {
				c.fail(msgResultTooLarge)
				return
			}
		}
	}
	if o.store != nil {
		c.clearFor(tx, db.List, o.store)
		if len(out) > 0 {
			if _, err := tx.Push(o.store, false, values(out)...); err != nil {
				c.err(err)
				return
			}
		}
		c.int(int64(len(out)))
		return
	}
	c.array(len(out))
	for _, p := range out {
		if p == nil {
			c.null()
		} else {
			c.bulk(p)
		}
	}
}
