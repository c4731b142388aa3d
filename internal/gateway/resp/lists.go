package resp

import (
	"bytes"
	"math"

	"github.com/atollstore/atoll/internal/medium/db"
)

func listCommands() []commandRow {
	return []commandRow{
		{"lpush", -3, write, 1, 1, 1, (*conn).lpush},
		{"rpush", -3, write, 1, 1, 1, (*conn).lpush},
		{"lpushx", -3, write, 1, 1, 1, (*conn).lpush},
		{"rpushx", -3, write, 1, 1, 1, (*conn).lpush},
		{"lpop", -2, write, 1, 1, 1, (*conn).lpop},
		{"rpop", -2, write, 1, 1, 1, (*conn).lpop},
		{"llen", 2, read, 1, 1, 1, (*conn).llen},
		{"lindex", 3, read, 1, 1, 1, (*conn).lindex},
		{"lset", 4, write, 1, 1, 1, (*conn).lset},
		{"lrange", 4, read, 1, 1, 1, (*conn).lrange},
		{"ltrim", 4, write, 1, 1, 1, (*conn).ltrim},
		{"lrem", 4, write, 1, 1, 1, (*conn).lrem},
		{"linsert", 5, write, 1, 1, 1, (*conn).linsert},
		{"lpos", -3, read, 1, 1, 1, (*conn).lpos},
		{"rpoplpush", 3, write, 1, 2, 1, (*conn).lmove},
		{"lmove", 5, write, 1, 2, 1, (*conn).lmove},
		{"lmpop", -4, write, 0, 0, 0, (*conn).lmpop},
		{"blpop", -3, write | blocking, 1, -2, 1, (*conn).blpop},
		{"brpop", -3, write | blocking, 1, -2, 1, (*conn).blpop},
		{"blmove", 6, write | blocking, 1, 2, 1, (*conn).lmove},
		{"brpoplpush", 4, write | blocking, 1, 2, 1, (*conn).lmove},
		{"blmpop", -5, write | blocking, 0, 0, 0, (*conn).lmpop},
	}
}

// values copies arguments into values.
func values(a [][]byte) []db.Value {
	list := make([]db.Value, len(a))
	for i := range a {
		list[i] = db.Raw(a[i])
	}
	return list
}

func (c *conn) lpush(tx *db.Tx, a [][]byte) {
	if len(a[0]) == 6 { // LPUSHX, RPUSHX
		if n, err := tx.Len(db.List, a[1]); err != nil || n == 0 {
			c.length(tx, db.List, a[1])
			return
		}
	}
	left := a[0][0]|0x20 == 'l'
	var n int64
	var err error
	if len(a) == 3 {
		n, err = tx.Push(a[1], left, db.Raw(a[2]))
	} else {
		n, err = tx.Push(a[1], left, values(a[2:])...)
	}
	if err != nil {
		c.err(err)
		return
	}
	c.int(n)
}

func (c *conn) lpop(tx *db.Tx, a [][]byte) {
	left := a[0][0]|0x20 == 'l'
	if len(a) > 3 {
		c.fail("ERR wrong number of arguments for '" + c.last + "' command")
		return
	}
	if len(a) == 2 {
		v, err := tx.Pop(a[1], left)
		if err != nil {
			c.err(err)
			return
		}
		c.value(v)
		return
	}
	n, ok := db.ParseInt(a[2])
	if !ok || n < 0 {
		c.fail(msgPositive)
		return
	}
	size, err := tx.Len(db.List, a[1])
	switch {
	case err != nil:
		c.err(err)
	case size == 0:
		c.nullArray()
	default:
		c.popSome(tx, a[1], left, min(n, size))
	}
}

// popSome answers with n elements taken off an end.
func (c *conn) popSome(tx *db.Tx, key []byte, left bool, n int64) {
	c.array(int(n))
	tx.PopMany(key, left, n, c.value)
}

func (c *conn) llen(tx *db.Tx, a [][]byte) { c.length(tx, db.List, a[1]) }

func (c *conn) lindex(tx *db.Tx, a [][]byte) {
	if n, err := tx.Len(db.List, a[1]); err != nil {
		c.err(err)
	} else if n == 0 {
		c.null()
	} else if i, ok := c.integer(a[2]); ok {
		v, _ := tx.Index(a[1], i)
		c.value(v)
	}
}

func (c *conn) lset(tx *db.Tx, a [][]byte) {
	if n, err := tx.Len(db.List, a[1]); err != nil || n == 0 {
		if err == nil {
			err = db.ErrNoKey
		}
		c.err(err)
		return
	}
	i, ok := c.integer(a[2])
	if !ok {
		return
	}
	if err := tx.SetIndex(a[1], i, db.Raw(a[3])); err != nil {
		c.err(err)
		return
	}
	c.ok()
}

// ends reads two integers.
func (c *conn) ends(a, b []byte) (start, stop int64, ok bool) {
	if start, ok = c.integer(a); ok {
		stop, ok = c.integer(b)
	}
	return start, stop, ok
}

func (c *conn) lrange(tx *db.Tx, a [][]byte) {
	start, stop, ok := c.ends(a[2], a[3])
	if !ok {
		return
	}
	n, err := tx.Len(db.List, a[1])
	if err != nil {
		c.err(err)
		return
	}
	start, stop = db.Clamp(start, stop, n)
	c.array(int(max(stop-start+1, 0)))
	if start <= stop {
		tx.Range(a[1], start, stop, func(v db.Value) bool { c.value(v); return true })
	}
}

func (c *conn) ltrim(tx *db.Tx, a [][]byte) {
	start, stop, ok := c.ends(a[2], a[3])
	if !ok {
		return
	}
	if err := tx.Trim(a[1], start, stop); err != nil {
		c.err(err)
		return
	}
	c.ok()
}

func (c *conn) lrem(tx *db.Tx, a [][]byte) {
	n, ok := c.integer(a[2])
	if !ok {
		return
	}
	removed, err := tx.Remove(a[1], max(n, -math.MaxInt64), a[3])
	if err != nil {
		c.err(err)
		return
	}
	c.int(removed)
}

func (c *conn) linsert(tx *db.Tx, a [][]byte) {
	before := is(a[2], "before")
	if !before && !is(a[2], "after") {
		c.fail(msgSyntax)
		return
	}
	n, err := tx.Insert(a[1], before, a[3], db.Raw(a[4]))
	if err != nil {
		c.err(err)
		return
	}
	c.int(n)
}

func (c *conn) lpos(tx *db.Tx, a [][]byte) {
	rank, count, limit := int64(1), int64(-1), int64(0)
	for i := 3; i < len(a); i += 2 {
		if i+1 == len(a) {
			c.fail(msgSyntax)
			return
		}
		switch n, ok := db.ParseInt(a[i+1]); {
		case is(a[i], "rank"):
			if !ok {
				c.fail(msgInt)
				return
			}
			if rank = n; n == 0 {
				c.fail("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list")
				return
			}
			if n == -1<<63 {
				c.fail(msgRange)
				return
			}
		case is(a[i], "count"):
			if count = n; !ok || n < 0 {
				c.fail("ERR COUNT can't be negative")
				return
			}
		case is(a[i], "maxlen"):
			if limit = n; !ok || n < 0 {
				c.fail("ERR MAXLEN can't be negative")
				return
			}
		default:
			c.fail(msgSyntax)
			return
		}
	}
	want, skip := count, max(rank, -rank)-1
	if count < 0 {
		want = 1
	}
	if rank < 0 {
		want = -want
		if count == 0 {
			want = -1 << 62 // all, from the end
		}
	}
	at, err := tx.Position(a[1], a[2], want, skip, limit)
	switch {
	case err != nil:
		c.err(err)
	case count >= 0:
		c.array(len(at))
		for _, i := range at {
			c.int(i)
		}
	case len(at) == 0:
		c.null()
	default:
		c.int(at[0])
	}
}

// side reads LEFT or RIGHT.
func (c *conn) side(a []byte) (left, ok bool) {
	left = is(a, "left")
	if !left && !is(a, "right") {
		c.fail(msgSyntax)
		return false, false
	}
	return left, true
}

// lmove answers LMOVE, RPOPLPUSH, and their blocking kin.
func (c *conn) lmove(tx *db.Tx, a [][]byte) {
	var from, to, blocks, ok bool
	to = true
	switch {
	case is(a[0], "lmove") || is(a[0], "blmove"):
		if from, ok = c.side(a[3]); !ok {
			return
		}
		if to, ok = c.side(a[4]); !ok {
			return
		}
		blocks = len(a) == 6
	default:
		blocks = len(a) == 4
	}
	try := func(tx *db.Tx) bool {
		n, err := tx.Len(db.List, a[1])
		if err == nil && n == 0 {
			return false
		}
		if err == nil {
			_, err = tx.Len(db.List, a[2])
		}
		if err != nil {
			c.err(err)
			return true
		}
		end := int64(-1)
		if from {
			end = 0
		}
		v, _ := tx.Index(a[1], end)
		c.value(v)
		if from == to && bytes.Equal(a[1], a[2]) {
			return true
		}
		tx.Push(a[2], to, v) // first, so that a list of one element does not end
		tx.Pop(a[1], from)
		return true
	}
	if !blocks {
		if !try(tx) {
			c.null()
		}
		return
	}
	none := c.nullArray
	if c.multi != nil {
		none = c.null
	}
	c.block(tx, a, a[1:2], a[len(a)-1], db.List, try, none)
}

func (c *conn) blpop(tx *db.Tx, a [][]byte) {
	left := a[0][1]|0x20 == 'l'
	keys := a[1 : len(a)-1]
	c.block(tx, a, keys, a[len(a)-1], db.List, func(tx *db.Tx) bool {
		for _, key := range keys {
			v, err := tx.Pop(key, left)
			if err != nil {
				c.err(err)
				return true
			}
			if v != nil {
				c.array(2)
				c.bulk(key)
				c.value(v)
				return true
			}
		}
		return false
	}, c.nullArray)
}

func (c *conn) lmpop(tx *db.Tx, a [][]byte) {
	blocks := a[0][0]|0x20 == 'b'
	rest := a[1:]
	if blocks {
		rest = a[2:]
	}
	keys, more, ok := c.keysAndMore(rest, "")
	if !ok {
		return
	}
	if len(more) == 0 {
		c.fail(msgSyntax)
		return
	}
	left, ok := c.side(more[0])
	if !ok {
		return
	}
	n, ok := c.popCount(more[1:])
	if !ok {
		return
	}
	try := func(tx *db.Tx) bool {
		for _, key := range keys {
			size, err := tx.Len(db.List, key)
			if err != nil {
				c.err(err)
				return true
			}
			if size > 0 {
				c.array(2)
				c.bulk(key)
				c.popSome(tx, key, left, min(n, size))
				return true
			}
		}
		return false
	}
	if blocks {
		c.block(tx, a, keys, a[1], db.List, try, c.nullArray)
	} else if !try(tx) {
		c.nullArray()
	}
}

// popCount reads the option COUNT of LMPOP and ZMPOP.
func (c *conn) popCount(a [][]byte) (int64, bool) {
	if len(a) == 0 {
		return 1, true
	}
	if len(a) < 2 || !is(a[0], "count") {
		c.fail(msgSyntax)
		return 0, false
	}
	n, ok := db.ParseInt(a[1])
	if !ok || n <= 0 {
		c.fail("ERR count should be greater than 0")
		return 0, false
	}
	if len(a) > 2 {
		c.fail(msgSyntax)
		return 0, false
	}
	return n, true
}
