package resp

import (
	"github.com/atollstore/atoll/internal/medium/db"
)

func hashCommands() []commandRow {
	return []commandRow{
		{"hset", -4, write, 1, 1, 1, (*conn).hset},
		{"hmset", -4, write, 1, 1, 1, (*conn).hset},
		{"hsetnx", 4, write, 1, 1, 1, (*conn).hsetnx},
		{"hget", 3, read, 1, 1, 1, (*conn).hget},
		{"hmget", -3, read, 1, 1, 1, (*conn).hmget},
		{"hdel", -3, write, 1, 1, 1, (*conn).hdel},
		{"hlen", 2, read, 1, 1, 1, (*conn).hlen},
		{"hstrlen", 3, read, 1, 1, 1, (*conn).hstrlen},
		{"hexists", 3, read, 1, 1, 1, (*conn).hexists},
		{"hgetall", 2, read, 1, 1, 1, (*conn).hgetall},
		{"hkeys", 2, read, 1, 1, 1, (*conn).hgetall},
		{"hvals", 2, read, 1, 1, 1, (*conn).hgetall},
		{"hincrby", 4, write, 1, 1, 1, (*conn).hincrby},
		{"hincrbyfloat", 4, write, 1, 1, 1, (*conn).hincrbyfloat},
		{"hrandfield", -2, read, 1, 1, 1, (*conn).hrandfield},
		{"hscan", -3, read, 1, 1, 1, (*conn).scanElements},
	}
}

func (c *conn) hset(tx *db.Tx, a [][]byte) {
	if len(a)%2 != 0 {
		c.fail("ERR wrong number of arguments for '" + c.last + "' command")
		return
	}
	var fresh int64
	for i := 2; i < len(a); i += 2 {
		added, err := tx.HSet(a[1], a[i], db.Raw(a[i+1]))
		if err != nil {
			c.err(err)
			return
		}
		if added {
			fresh++
		}
	}
	if is(a[0], "hmset") {
		c.ok()
	} else {
		c.int(fresh)
	}
}

func (c *conn) hsetnx(tx *db.Tx, a [][]byte) {
	old, err := tx.HGet(a[1], a[2])
	if err == nil && old == nil {
		_, err = tx.HSet(a[1], a[2], db.Raw(a[3]))
	}
	if err != nil {
		c.err(err)
		return
	}
	c.bool(old == nil)
}

func (c *conn) hget(tx *db.Tx, a [][]byte) {
	v, err := tx.HLook(a[1], a[2])
	if err != nil {
		c.err(err)
		return
	}
	c.value(v)
}

func (c *conn) hmget(tx *db.Tx, a [][]byte) {
	if err := tx.CheckKind(db.Hash, a[1]); err != nil {
		c.err(err)
		return
	}
	c.array(len(a) - 2)
	for _, field := range a[2:] {
		v, _ := tx.HLook(a[1], field)
		c.value(v)
	}
}

// count answers with how many of the names fn said true to.
func (c *conn) count(key []byte, names [][]byte, fn func(key, name []byte) (bool, error)) {
	var n int64
	for _, name := range names {
		yes, err := fn(key, name)
		if err != nil {
			c.err(err)
			return
		}
		if yes {
			n++
		}
	}
	c.int(n)
}

func (c *conn) hdel(tx *db.Tx, a [][]byte) { c.count(a[1], a[2:], tx.HDel) }

func (c *conn) hlen(tx *db.Tx, a [][]byte) { c.length(tx, db.Hash, a[1]) }

// length answers with the number of elements.
func (c *conn) length(tx *db.Tx, kind db.Kind, key []byte) {
	n, err := tx.Len(kind, key)
	if err != nil {
		c.err(err)
		return
	}
	c.int(n)
}

func (c *conn) hstrlen(tx *db.Tx, a [][]byte) {
	v, err := tx.HGet(a[1], a[2])
	if err != nil {
		c.err(err)
		return
	}
	c.int(int64(len(v.Text())))
}

func (c *conn) hexists(tx *db.Tx, a [][]byte) {
	v, err := tx.HLook(a[1], a[2])
	if err != nil {
		c.err(err)
		return
	}
	c.bool(v != nil)
}

func (c *conn) hgetall(tx *db.Tx, a [][]byte) {
	n, err := tx.Len(db.Hash, a[1])
	if err != nil {
		c.err(err)
		return
	}
	all := is(a[0], "hgetall")
	if all {
		c.mapping(int(n))
	} else {
		c.array(int(n))
	}
	tx.Each(db.Hash, a[1], db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool {
		if all || is(a[0], "hkeys") {
			c.bulk(name)
		}
		if all || is(a[0], "hvals") {
			c.value(v)
		}
		return true
	})
}

func (c *conn) hincrby(tx *db.Tx, a [][]byte) {
	delta, ok := c.integer(a[3])
	if !ok {
		return
	}
	sum, err := tx.HIncrBy(a[1], a[2], delta)
	if err == db.ErrNotInteger {
		c.fail("ERR hash value is not an integer")
	} else if err != nil {
		c.err(err)
	} else {
		c.int(sum)
	}
}

func (c *conn) hincrbyfloat(tx *db.Tx, a [][]byte) {
	if f, ok := c.float(a[3]); !ok {
		return
	} else if f-f != 0 {
		c.fail("ERR value is NaN or Infinity")
		return
	}
	sum, err := tx.HIncrByFloat(a[1], a[2], string(a[3]))
	if err == db.ErrNotFloat {
		c.fail("ERR hash value is not a float")
		return
	}
	c.floatSum(sum, err)
}

// maxRandom limits how many elements with repetitions are asked for at once.
const maxRandom = 1 << 24

// random answers HRANDFIELD and ZRANDMEMBER, which differ in what a value is.
func (c *conn) random(tx *db.Tx, a [][]byte, kind db.Kind, option string, value func(db.Value)) {
	if len(a) == 2 {
		names, _, err := tx.Random(kind, a[1], 1, c.l.s.rng)
		switch {
		case err != nil:
			c.err(err)
		case len(names) == 0:
			c.null()
		default:
			c.bulk(names[0])
		}
		return
	}
	n, ok := c.integer(a[2])
	if !ok {
		return
	}
	with := len(a) == 4 && is(a[3], option)
	if len(a) > 3 && !with {
		c.fail(msgSyntax)
		return
	}
	if n < -maxRandom || with && (n < -(1<<62) || n > 1<<62) {
		c.fail(msgRange)
		return
	}
	names, values, err := c.pick(tx, kind, a[1], n)
	if err != nil {
		c.err(err)
		return
	}
	if !with {
		c.list(names)
		return
	}
	pairs := c.proto == 3
	if pairs {
		c.array(len(names))
	} else {
		c.array(2 * len(names))
	}
	for i := range names {
		if pairs {
			c.array(2)
		}
		c.bulk(names[i])
		value(values[i])
	}
}

// pick returns n random elements that differ, or -n that may repeat.
func (c *conn) pick(tx *db.Tx, kind db.Kind, key []byte, n int64) (names [][]byte, values []db.Value, err error) {
	rng := c.l.s.rng
	size, err := tx.Len(kind, key)
	if err != nil || size == 0 || n == 0 {
		return nil, nil, err
	}
	if n > 0 {
		names, values, err = tx.Random(kind, key, int(min(n, size)), rng)
		rng.Shuffle(len(names), func(i, j int) {
			tx.Step(1)
			names[i], names[j] = names[j], names[i]
			values[i], values[j] = values[j], values[i]
		})
		return names, values, err
	}
	some, vals, err := c.pick(tx, kind, key, -n)
	if int64(len(some)) < min(size, -n) { // The database has failed.
		return nil, nil, err
	}
	var used int64
	for range -n { // Each draw repeats an earlier element as often as one from the whole key would.
		tx.Step(1)
		i := min(rng.Int64N(size), used)
		used = max(used, i+1)
		tx.Hold(0)
		names, values = append(names, some[i]), append(values, vals[i])
	}
	return names, values, err
}

func (c *conn) hrandfield(tx *db.Tx, a [][]byte) { c.random(tx, a, db.Hash, "withvalues", c.value) }
