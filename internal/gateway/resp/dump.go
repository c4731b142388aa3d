package resp

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Our own payload, which keeps the types of MiMei's values and exact integer scores. COPY and MOVE
// use it for small keys and between servers, DUMP gives it in split databases, and RESTORE takes it beside Redis's (rdbload.go).
//
//	payload = "ATKV" version:1 kind:1 ints:1 element… crc32c:4
//	          ints is 1 if scores are integers (of split databases)
//	          the version is 2 for a hash with fields that expire, else 1
//	element = length:varint bytes                    of a string or list: type:1 text
//	        = length:varint name length:varint value of a hash
//	        = the same and expiry:varint             in version 2; ms since 1970, 0 for never
//	        = length:varint name                     of a set
//	        = length:varint name score:8             of a sorted set
//	        = length:varint part                     of a stream, see dumpstream.go
const (
	dumpMagic   = "ATKV"
	dumpVersion = 1
	dumpTimed   = 2
	dumpHead    = len(dumpMagic) + 3
	dumpTail    = 4
)

// pack returns what a key holds, nil if nothing.
func pack(tx *db.Tx, split bool, key []byte) []byte {
	kind := tx.Kind(key)
	if kind == db.None {
		return nil
	}
	ints := byte(0)
	if split {
		ints = 1
	}
	b := append([]byte(dumpMagic), dumpVersion, byte(kind), ints)
	put := func(p []byte) {
		tx.Hold(len(p))
		b = append(binary.AppendUvarint(b, uint64(len(p))), p...)
	}
	if kind == db.Hash && tx.FirstFieldExpiry(key) != 0 {
		b[len(dumpMagic)] = dumpTimed
		_ = tx.EachField(key, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value, at int64) bool { // the kind is right
			put(name)
			put(v)
			b = binary.AppendUvarint(b, uint64(at))
			return true
		})
		return sealed(b)
	}
	switch kind {
	case db.String:
		v, _ := tx.Get(key)
		put(v)
	case db.List:
		tx.Range(key, 0, -1, func(v db.Value) bool { put(v); return true })
	case db.Stream:
		packStream(tx, key, put)
	default:
		tx.Each(kind, key, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool {
			put(name)
			if kind == db.Hash {
				put(v)
			} else if kind == db.ZSet {
				b = append(b, v...)
			}
			return true
		})
	}
	return sealed(b)
}

// sealed adds the checksum to a payload.
func sealed(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// hasFieldExpiry reports whether a payload of ours is of a hash with fields that expire.
func hasFieldExpiry(p []byte) bool { return p[4] == dumpTimed && db.Kind(p[5]) == db.Hash }

// unpack reads a payload into functions that make its elements; nil if it is none. hold is db.Tx.Hold.
func unpack(split bool, p []byte, hold func(int)) (kind db.Kind, put func(tx *db.Tx, key []byte)) {
	n := len(p) - dumpTail
	if n < dumpHead || !bytes.HasPrefix(p, []byte(dumpMagic)) || p[4] != dumpVersion && !hasFieldExpiry(p) ||
		binary.BigEndian.Uint32(p[n:]) != crc32.Checksum(p[:n], crc32.MakeTable(crc32.Castagnoli)) {
		return db.None, nil
	}
	kind = db.Kind(p[5])
	if kind == db.None || kind > db.Stream || kind == db.ZSet && (p[6] == 1) != split {
		return db.None, nil
	}
	var names [][]byte
	var vals []db.Value
	var expiries []int64 // of a hash
	for rest := p[dumpHead:n]; len(rest) > 0; {
		take := func() []byte {
			size, m := binary.Uvarint(rest)
			if m <= 0 || size > uint64(len(rest)-m) {
				rest = nil
				return nil
			}
			hold(int(size))
			part := bytes.Clone(rest[m : m+int(size)])
			rest = rest[m+int(size):]
			if part == nil {
				part = []byte{}
			}
			return part
		}
		name := take()
		var v db.Value
		switch kind {
		case db.String, db.List:
			v = name
		case db.Hash:
			var at uint64
			if v = take(); hasFieldExpiry(p) {
				var m int
				if at, m = binary.Uvarint(rest); m <= 0 || at > db.MaxFieldExpiry {
					return db.None, nil
				}
				rest = rest[m:]
			}
			expiries = append(expiries, int64(at))
		case db.ZSet:
			if len(rest) < 8 {
				return db.None, nil
			}
			v, rest = bytes.Clone(rest[:8]), rest[8:]
		}
		if name == nil || kind <= db.Hash && (len(v) == 0 || v.Tag() > db.Object) {
			return db.None, nil
		}
		names, vals = append(names, name), append(vals, v)
	}
	if kind == db.Stream {
		put := unpackStream(names)
		return kind, put
	}
	if len(names) == 0 || kind == db.String && len(names) != 1 {
		return db.None, nil
	}
	return kind, func(tx *db.Tx, key []byte) {
		spiller := tx.Spiller()
		for i, name := range names {
			spiller.Step()
			switch kind {
			case db.String:
				tx.Set(key, vals[i], false)
			case db.List:
				tx.Push(key, false, vals[i])
			case db.Hash:
				tx.HSetUntil(key, name, vals[i], expiries[i])
			case db.Set:
				tx.SAdd(key, name)
			case db.ZSet:
				tx.ZPut(key, name, db.ScoreOf(vals[i]), 0)
			}
		}
	}
}

func (c *conn) dump(tx *db.Tx, a [][]byte) {
	if !tx.Exists(db.None, a[1]) {
		c.null()
	} else if c.db.DB.Split() {
		c.bulk(pack(tx, true, a[1]))
	} else if p, err := payloadOf(tx, false, a[1]); err != nil {
		c.err(err)
	} else {
		c.bulk(p)
	}
}

// unpackAny reads a payload of either format, and answers if it is refused: put is nil then.
func (c *conn) unpackAny(tx *db.Tx, p []byte) (kind db.Kind, put func(tx *db.Tx, key []byte)) {
	if kind, put = unpack(c.db.DB.Split(), p, tx.Hold); put != nil {
		return kind, put
	}
	const bytesPerStep = 16
	var size int64
	var err error
	split := c.db.DB.Split()
	tx.Compute(len(p)/bytesPerStep, func() { kind, size, put, err = unpackRedis(split, p, tx.Hold) })
	if err != nil {
		c.fail(payloadError(err))
	} else if more := size - int64(len(p)); more > readSize && !tx.Admit(more) { // the request itself was admitted
		c.err(atoll.ErrNoSpace)
		put = nil
	}
	return kind, put
}

func (c *conn) restore(tx *db.Tx, a [][]byte) {
	var replace, absolute bool
	for i := 4; i < len(a); i++ {
		switch o := a[i]; {
		case is(o, "replace"):
			replace = true
		case is(o, "absttl"):
			absolute = true
		case (is(o, "idletime") || is(o, "freq")) && i+1 < len(a):
			i++
			n, ok := c.integer(a[i])
			if !ok {
				return
			}
			if n < 0 || is(o, "freq") && n > 255 {
				c.fail("ERR Invalid IDLETIME or FREQ value, must be >= 0 and FREQ <= 255")
				return
			}
		default:
			c.fail(msgSyntax)
			return
		}
	}
	if !replace && tx.Exists(db.None, a[1]) {
		c.fail("BUSYKEY Target key name already exists.")
		return
	}
	ttl, ok := c.integer(a[2])
	if !ok {
		return
	}
	if ttl < 0 {
		c.fail("ERR Invalid TTL value, must be >= 0")
		return
	}
	kind, put := c.unpackAny(tx, a[3])
	if put == nil {
		return
	}
	c.clearFor(tx, kind, a[1])
	if ttl != 0 && !absolute {
		ttl = min(ttl, math.MaxInt64-tx.Now()) + tx.Now()
	}
	if ttl == 0 || !tx.Passed(ttl) {
		put(tx, a[1])
		if ttl != 0 {
			tx.Expire(kind, a[1], ttl)
		}
	}
	c.ok()
}

func (c *conn) copy(tx *db.Tx, a [][]byte) {
	replace, to := false, c.dbName
	for i := 3; i < len(a); i++ {
		switch {
		case is(a[i], "replace"):
			replace = true
		case is(a[i], "db") && i+1 < len(a):
			i++
			var ok bool
			if to, ok = c.numberOf(a[i]); !ok {
				return
			}
		default:
			c.fail(msgSyntax)
			return
		}
	}
	if to == c.dbName && bytes.Equal(a[1], a[2]) {
		c.fail("ERR source and destination objects are the same")
		return
	}
	c.transfer(tx, a[1], a[2], to, replace, false)
}

func (c *conn) move(tx *db.Tx, a [][]byte) {
	to, ok := c.numberOf(a[2])
	if !ok {
		return
	}
	if to == c.dbName {
		c.fail("ERR source and destination objects are the same")
		return
	}
	c.transfer(tx, a[1], a[1], to, false, true)
}

// numberOf returns the name of a database given by number.
func (c *conn) numberOf(a []byte) (name string, ok bool) {
	n, ok := c.integer(a)
	if !ok {
		return "", false
	}
	if n != int64(int32(n)) {
		c.fail("ERR value is out of range, value must between -2147483648 and 2147483647")
		return "", false
	}
	if name, ok = selected(a); !ok {
		c.fail("ERR DB index is out of range")
	}
	return name, ok
}

// transfer copies a key, also to another database, and removes it here if it moves.
func (c *conn) transfer(tx *db.Tx, from, to []byte, name string, replace, away bool) {
	k := &keyCopy{user: c.user, destination: name, source: c.db.DB, kind: tx.Kind(from), from: bytes.Clone(from), key: bytes.Clone(to),
		replace: replace, share: c.mem.share}
	if k.kind == db.None {
		c.int(0)
		return
	}
	if !tx.Large(from) {
		k.pack(tx)
	}
	switch {
	case name == c.dbName && k.payload == nil:
		c.bool(tx.Copy(from, to, replace))
		return
	case name == c.dbName:
		c.bool(k.store(tx, c.db.DB.Split()))
		return
	case c.multi != nil && c.multi.running:
		c.fail("ERR a transaction can not copy to another database")
		return
	}
	if away && !c.succeeded(tx.Reading(func() { k.move = tx.BeginMove(k.from) })) {
		return
	}
	s := c.l.s
	c.leaveFor(func() func() {
		done, err := s.storeCopy(k)
		if err == nil && done && away { // it is there twice for a moment, but never lost
			ctx, cancel := context.WithTimeout(context.Background(), syncLimit)
			defer cancel()
			if err = k.move.Finish(ctx); err != nil && !errors.Is(err, db.ErrMoveChanged) {
				err = errHalfMoved(err)
			}
		}
		return func() {
			switch {
			case errors.Is(err, db.ErrMoveChanged):
				c.fail("TRYAGAIN the key was changed while it was being moved, and stays in this database")
			case errors.As(err, new(refusedCopy)):
				c.fail(err.Error())
			case err != nil:
				c.err(err)
			default:
				c.bool(done)
			}
		}
	})
}
