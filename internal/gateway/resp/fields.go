package resp

import (
	"math"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The commands about the expiry of hash fields. They check their arguments in the order that Redis
// does, which differs from one to the next, as do its texts.

func fieldCommands() []commandRow {
	rows := []commandRow{
		{"hexpire", -6, write, 1, 1, 1, expireFields(inSeconds)},
		{"hpexpire", -6, write, 1, 1, 1, expireFields(inMilliseconds)},
		{"hexpireat", -6, write, 1, 1, 1, expireFields(atSecond)},
		{"hpexpireat", -6, write, 1, 1, 1, expireFields(atMillisecond)},
		{"httl", -5, read, 1, 1, 1, reportFieldExpiry(inSeconds)},
		{"hpttl", -5, read, 1, 1, 1, reportFieldExpiry(inMilliseconds)},
		{"hexpiretime", -5, read, 1, 1, 1, reportFieldExpiry(atSecond)},
		{"hpexpiretime", -5, read, 1, 1, 1, reportFieldExpiry(atMillisecond)},
		{"hpersist", -5, write | frees, 1, 1, 1, (*conn).hpersist},
		{"hgetdel", -5, write | frees | looksUp, 1, 1, 1, (*conn).hgetdel},
		{"hgetex", -5, write | looksUp, 1, 1, 1, (*conn).hgetex},
		{"hsetex", -6, write, 1, 1, 1, (*conn).hsetex},
	}
	for i := range rows {
		rows[i].flags |= fieldExpiry
	}
	return rows
}

// These are the replies for a single field.
const (
	fieldMissing   = -2
	fieldPermanent = -1
	fieldUnchanged = 0
	fieldChanged   = 1
	fieldDeleted   = 2
)

// maxFieldTime is the latest expiry that Redis's commands accept, in ms since 1970.
const maxFieldTime = 1<<46 - 1

const msgFieldCount = "ERR Number of fields must be a positive integer"

// timeForm is how a command states a time.
type timeForm uint8

const (
	noTime timeForm = iota
	inSeconds
	inMilliseconds
	atSecond
	atMillisecond
)

// timeOption returns the form that an option announces, noTime if it is another.
func timeOption(word []byte) timeForm {
	for i, name := range [...]string{inSeconds: "ex", inMilliseconds: "px", atSecond: "exat", atMillisecond: "pxat"} {
		if is(word, name) {
			return timeForm(i)
		}
	}
	return noTime
}

// scale returns the ms of the form's unit, and the time from which it counts.
func (f timeForm) scale(tx *db.Tx) (unit, base int64) {
	unit = 1
	if f == inSeconds || f == atSecond {
		unit = 1000
	}
	if f == inSeconds || f == inMilliseconds {
		base = tx.Now()
	}
	return unit, base
}

// fieldTime reads an expiry, and replies with an error if it is invalid. A valid expiry is never 0.
func (c *conn) fieldTime(tx *db.Tx, a [][]byte, i int, form timeForm) (at int64, ok bool) {
	n, ok := c.integer(a[i])
	switch unit, base := form.scale(tx); {
	case !ok:
	case n < 0:
		c.fail("ERR invalid expire time, must be >= 0")
	case n > (maxFieldTime-base)/unit:
		c.fail("ERR invalid expire time in '" + c.nameOf(a) + "' command")
	default:
		return max(n*unit+base, 1), true
	}
	return 0, false
}

// fieldList reads "FIELDS count field…", at least two words. It replies with an error and returns nil if they are
// wrong.
func (c *conn) fieldList(a [][]byte, badCount string) [][]byte {
	switch n, ok := db.ParseInt(a[1]); {
	case !is(a[0], "fields"):
		c.fail("ERR Mandatory argument FIELDS is missing or not at the right position")
	case !ok || n < 1:
		c.fail(badCount)
	case n != int64(len(a)-2):
		c.fail("ERR The `numfields` parameter must match the number of arguments")
	default:
		return a[2:]
	}
	return nil
}

// succeeded reports whether there is no error, and else answers with it.
func (c *conn) succeeded(err error) bool {
	if err != nil {
		c.err(err)
	}
	return err == nil
}

// hashFields reads the fields of a command that has no other options.
func (c *conn) hashFields(tx *db.Tx, a [][]byte) [][]byte {
	if !c.succeeded(tx.CheckKind(db.Hash, a[1])) {
		return nil
	}
	return c.fieldList(a[2:], msgFieldCount)
}

// After these checks nothing can fail for a single field: the key is a hash or missing throughout,
// and the cluster's format level never falls. So the commands below ignore such errors.

func expireFields(form timeForm) func(*conn, *db.Tx, [][]byte) {
	return func(c *conn, tx *db.Tx, a [][]byte) {
		if !c.succeeded(tx.CheckKind(db.Hash, a[1])) {
			return
		}
		at, ok := c.fieldTime(tx, a, 2, form)
		if !ok {
			return
		}
		nx, xx, gt, lt, rest := is(a[3], "nx"), is(a[3], "xx"), is(a[3], "gt"), is(a[3], "lt"), a[3:]
		if nx || xx || gt || lt {
			rest = a[4:]
		}
		fields := c.fieldList(rest, "ERR Parameter `numFields` should be greater than 0")
		if fields == nil {
			return
		}
		c.array(len(fields))
		for _, field := range fields {
			switch old, there, _ := tx.HExpires(a[1], field); {
			case !there:
				c.int(fieldMissing)
				continue
			case nx && old != 0, xx && old == 0, gt && (old == 0 || at <= old), lt && old != 0 && at >= old:
				c.int(fieldUnchanged)
				continue
			case tx.Passed(at):
				c.int(fieldDeleted)
			default:
				c.int(fieldChanged)
			}
			_, _ = tx.HExpire(a[1], field, at)
		}
	}
}

func reportFieldExpiry(form timeForm) func(*conn, *db.Tx, [][]byte) {
	return func(c *conn, tx *db.Tx, a [][]byte) {
		fields := c.hashFields(tx, a)
		if fields == nil {
			return
		}
		unit, base := form.scale(tx)
		c.array(len(fields))
		for _, field := range fields {
			switch at, there, _ := tx.HExpires(a[1], field); {
			case !there:
				c.int(fieldMissing)
			case at == 0:
				c.int(fieldPermanent)
			default:
				c.int((max(at-base, 0) + unit - 1) / unit) // During a replay the expiry may have passed.
			}
		}
	}
}

func (c *conn) hpersist(tx *db.Tx, a [][]byte) {
	fields := c.hashFields(tx, a)
	if fields == nil {
		return
	}
	c.array(len(fields))
	for _, field := range fields {
		switch at, there, _ := tx.HExpires(a[1], field); {
		case !there:
			c.int(fieldMissing)
		case at == 0:
			c.int(fieldPermanent)
		default:
			_, _ = tx.HExpire(a[1], field, 0)
			c.int(fieldChanged)
		}
	}
}

func (c *conn) hgetdel(tx *db.Tx, a [][]byte) {
	fields := c.hashFields(tx, a)
	if fields == nil {
		return
	}
	c.array(len(fields))
	for _, field := range fields {
		v, _ := tx.HGet(a[1], field)
		c.value(v)
		_, _ = tx.HDel(a[1], field)
	}
}

func (c *conn) hgetex(tx *db.Tx, a [][]byte) {
	if !c.succeeded(tx.CheckKind(db.Hash, a[1])) {
		return
	}
	var at int64
	form, persist, rest := timeOption(a[2]), is(a[2], "persist"), a[2:]
	if persist {
		rest = a[3:]
	} else if form != noTime {
		var ok bool
		if at, ok = c.fieldTime(tx, a, 3, form); !ok {
			return
		}
		rest = a[4:]
		if len(rest) == 1 {
			rest = append(rest[:1:1], nil) // fieldList will reject this count.
		}
	}
	fields := c.fieldList(rest, msgFieldCount)
	if fields == nil {
		return
	}
	c.array(len(fields))
	for _, field := range fields {
		v, _ := tx.HGet(a[1], field)
		c.value(v)
		if persist || at != 0 {
			_, _ = tx.HExpire(a[1], field, at)
		}
	}
}

// hsetexArgs are the arguments of HSETEX.
type hsetexArgs struct {
	at       int64 // at is the expiry, or 0 for none.
	keep     bool
	fnx, fxx bool
	pairs    [][]byte
}

// hsetexArgs parses the arguments of HSETEX. If they are invalid, it replies with an error and leaves pairs nil.
func (c *conn) hsetexArgs(tx *db.Tx, a [][]byte) (o hsetexArgs) {
	for i := 2; i < len(a); i++ {
		word, last := a[i], i == len(a)-1
		form, keep := timeOption(word), is(word, "keepttl")
		hasExpiryOption := o.at != 0 || o.keep
		switch {
		case is(word, "fields"):
			var n int64
			if !last {
				n, _ = db.ParseInt(a[i+1])
			}
			if n < 1 || n > math.MaxInt32 {
				c.fail("ERR invalid number of fields")
			} else if 2*n != int64(len(a)-i-2) {
				c.fail("ERR wrong number of arguments for 'hsetex' command")
			} else {
				o.pairs = a[i+2:]
			}
			return o
		case (form != noTime || keep) && hasExpiryOption:
			c.fail("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")
			return o
		case keep:
			o.keep = true
		case form != noTime && last:
			c.fail("ERR missing expire time")
			return o
		case form != noTime:
			i++
			o.at, _ = c.fieldTime(tx, a, i, form)
			if o.at == 0 {
				return o
			}
		case !is(word, "fnx") && !is(word, "fxx"):
			c.fail("ERR unknown argument: " + string(word))
			return o
		case o.fnx || o.fxx:
			c.fail("ERR Only one of FXX or FNX arguments can be specified")
			return o
		default:
			o.fnx, o.fxx = is(word, "fnx"), is(word, "fxx")
		}
	}
	c.fail("ERR wrong number of arguments for 'hsetex' command")
	return o
}

func (c *conn) hsetex(tx *db.Tx, a [][]byte) {
	o := c.hsetexArgs(tx, a)
	if o.pairs == nil || !c.succeeded(tx.CheckKind(db.Hash, a[1])) {
		return
	}
	for i := 0; (o.fnx || o.fxx) && i < len(o.pairs); i += 2 {
		if v, _ := tx.HLook(a[1], o.pairs[i]); (v == nil) == o.fxx {
			c.int(0)
			return
		}
	}
	set := tx.HSet
	if o.keep || o.at != 0 {
		set = tx.HChange
	}
	for i := 0; i < len(o.pairs); i += 2 {
		_, _ = set(a[1], o.pairs[i], db.Raw(o.pairs[i+1]))
	}
	for i := 0; o.at != 0 && i < len(o.pairs); i += 2 { // A separate loop makes each event come once.
		_, _ = tx.HExpire(a[1], o.pairs[i], o.at)
	}
	c.int(1)
}
