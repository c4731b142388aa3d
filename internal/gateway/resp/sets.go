package resp

import (
	"github.com/atollstore/atoll/internal/medium/db"
)

func setCommands() []commandRow {
	return []commandRow{
		{"sadd", -3, write, 1, 1, 1, (*conn).sadd},
		{"srem", -3, write, 1, 1, 1, (*conn).srem},
		{"sismember", 3, read, 1, 1, 1, (*conn).sismember},
		{"smismember", -3, read, 1, 1, 1, (*conn).smismember},
		{"scard", 2, read, 1, 1, 1, (*conn).scard},
		{"smembers", 2, read, 1, 1, 1, (*conn).smembers},
		{"spop", -2, write, 1, 1, 1, (*conn).spop},
		{"srandmember", -2, read, 1, 1, 1, (*conn).srandmember},
		{"smove", 4, write, 1, 2, 1, (*conn).smove},
		{"sinter", -2, read, 1, -1, 1, (*conn).combine},
		{"sunion", -2, read, 1, -1, 1, (*conn).combine},
		{"sdiff", -2, read, 1, -1, 1, (*conn).combine},
		{"sinterstore", -3, write, 1, -1, 1, (*conn).combineStore},
		{"sunionstore", -3, write, 1, -1, 1, (*conn).combineStore},
		{"sdiffstore", -3, write, 1, -1, 1, (*conn).combineStore},
		{"sintercard", -3, read, 0, 0, 0, (*conn).sintercard},
		{"sscan", -3, read, 1, 1, 1, (*conn).scanElements},
	}
}

func (c *conn) sadd(tx *db.Tx, a [][]byte) { c.count(a[1], a[2:], tx.SAdd) }

func (c *conn) srem(tx *db.Tx, a [][]byte) { c.count(a[1], a[2:], tx.SRem) }

func (c *conn) sismember(tx *db.Tx, a [][]byte) { c.count(a[1], a[2:], tx.SHas) }

func (c *conn) smismember(tx *db.Tx, a [][]byte) {
	if _, err := tx.Len(db.Set, a[1]); err != nil {
		c.err(err)
		return
	}
	c.array(len(a) - 2)
	for _, m := range a[2:] {
		has, _ := tx.SHas(a[1], m)
		c.bool(has)
	}
}

func (c *conn) scard(tx *db.Tx, a [][]byte) { c.length(tx, db.Set, a[1]) }

func (c *conn) smembers(tx *db.Tx, a [][]byte) {
	if n, err := tx.Len(db.Set, a[1]); c.succeeded(err) {
		c.set(int(n))
		tx.Each(db.Set, a[1], db.Bound{}, db.Bound{}, false, func(m []byte, _ db.Value) bool { c.bulk(m); return true })
	}
}

func (c *conn) members(list [][]byte, err error) {
	if err != nil {
		c.err(err)
		return
	}
	c.set(len(list))
	for i, m := range list {
		c.bulk(m)
		list[i] = nil // It is freed as the reply grows.
	}
}

func (c *conn) spop(tx *db.Tx, a [][]byte) {
	n := int64(1)
	if len(a) > 3 {
		c.fail(msgSyntax)
		return
	}
	if len(a) == 3 {
		var ok bool
		if n, ok = db.ParseInt(a[2]); !ok || n < 0 {
			c.fail(msgPositive)
			return
		}
	}
	list, err := tx.SPop(a[1], int(n), c.l.s.rng)
	if err != nil {
		c.err(err)
		return
	}
	c.l.s.rng.Shuffle(len(list), func(i, j int) { tx.Step(1); list[i], list[j] = list[j], list[i] })
	switch {
	case len(a) == 3:
		c.members(list, nil)
	case len(list) == 0:
		c.null()
	default:
		c.bulk(list[0])
	}
}

func (c *conn) srandmember(tx *db.Tx, a [][]byte) {
	if len(a) > 3 {
		c.fail(msgSyntax)
		return
	}
	c.random(tx, a, db.Set, "", nil)
}

func (c *conn) smove(tx *db.Tx, a [][]byte) {
	has, err := tx.SHas(a[1], a[3])
	if err == nil && tx.Exists(db.Set, a[1]) {
		_, err = tx.Len(db.Set, a[2])
	}
	if err == nil && has && string(a[1]) != string(a[2]) {
		tx.SRem(a[1], a[3])
		_, err = tx.SAdd(a[2], a[3])
	}
	if err != nil {
		c.err(err)
		return
	}
	c.bool(has)
}

// combined returns the intersection, union or difference of sets; op is i, u or d.
func combined(tx *db.Tx, op byte, keys [][]byte) ([][]byte, error) {
	all, smallest, err := operandsOf(tx, keys, false)
	switch {
	case err != nil:
		return nil, err
	case op == 'i':
		var members [][]byte
		intersect(tx, all, smallest, 0, func(m []byte) { tx.Hold(len(m)); members = append(members, m) })
		return members, nil
	case op == 'd':
		return difference(tx, all), nil
	}
	return union(tx, all), nil
}

func union(tx *db.Tx, all []operand) (out [][]byte) {
	seen := make(map[string]struct{})
	for _, o := range all {
		o.each(tx, func(m []byte, _ db.Value) bool {
			if _, dup := seen[string(m)]; !dup {
				tx.Hold(2*len(m) + elementBytes)
				seen[string(m)] = struct{}{}
				out = append(out, m)
			}
			return true
		})
	}
	return out
}

func (c *conn) combine(tx *db.Tx, a [][]byte) {
	list, err := combined(tx, a[0][1]|0x20, a[1:])
	c.members(list, err)
}

func (c *conn) combineStore(tx *db.Tx, a [][]byte) {
	list, err := combined(tx, a[0][1]|0x20, a[2:])
	if err != nil {
		c.err(err)
		return
	}
	c.clearFor(tx, db.Set, a[1])
	for _, m := range list {
		tx.SAdd(a[1], m)
	}
	c.int(int64(len(list)))
}

// clearFor removes what is in the way of a result of a kind.
func (c *conn) clearFor(tx *db.Tx, kind db.Kind, key []byte) {
	if !c.db.DB.Split() {
		kind = db.None
	}
	tx.Del(kind, key)
}

// keysAndMore takes "numkeys key…" off the arguments.
func (c *conn) keysAndMore(a [][]byte, command string) (keys, more [][]byte, ok bool) {
	n, ok := db.ParseInt(a[0])
	if !ok || n <= 0 {
		if command == "" {
			c.fail("ERR numkeys should be greater than 0")
		} else if !ok {
			c.fail(msgInt)
		} else {
			c.fail("ERR at least 1 input key is needed for '" + command + "' command")
		}
		return nil, nil, false
	}
	if n > int64(len(a)-1) {
		if c.last == "sintercard" {
			c.fail("ERR Number of keys can't be greater than number of args")
		} else {
			c.fail(msgSyntax)
		}
		return nil, nil, false
	}
	return a[1 : 1+n], a[1+n:], true
}

func (c *conn) sintercard(tx *db.Tx, a [][]byte) {
	keys, more, ok := c.keysAndMore(a[1:], "")
	if !ok {
		return
	}
	limit, ok := c.cardLimit(more)
	if !ok {
		return
	}
	if all, smallest, err := operandsOf(tx, keys, false); c.succeeded(err) {
		c.int(intersect(tx, all, smallest, limit, func([]byte) {}))
	}
}

// cardLimit reads the option LIMIT of SINTERCARD and ZINTERCARD.
func (c *conn) cardLimit(a [][]byte) (limit int, ok bool) {
	for ; len(a) > 0; a = a[2:] {
		if len(a) < 2 || !is(a[0], "limit") {
			c.fail(msgSyntax)
			return 0, false
		}
		n, ok := db.ParseInt(a[1])
		if !ok || n < 0 {
			c.fail("ERR LIMIT can't be negative")
			return 0, false
		}
		limit = int(n)
	}
	return limit, true
}
