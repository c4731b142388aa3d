package resp

import (
	"math"

	"github.com/atollstore/atoll/internal/medium/db"
)

func stringCommands() []commandRow {
	return []commandRow{
		{"get", 2, read, 1, 1, 1, (*conn).get},
		{"set", -3, write, 1, 1, 1, (*conn).setString},
		{"setnx", 3, write, 1, 1, 1, (*conn).setnx},
		{"setex", 4, write, 1, 1, 1, (*conn).setex},
		{"psetex", 4, write, 1, 1, 1, (*conn).setex},
		{"getset", 3, write, 1, 1, 1, (*conn).getset},
		{"getdel", 2, write, 1, 1, 1, (*conn).getdel},
		{"getex", -2, write, 1, 1, 1, (*conn).getex},
		{"mget", -2, read, 1, -1, 1, (*conn).mget},
		{"mset", -3, write, 1, -1, 2, (*conn).mset},
		{"msetnx", -3, write, 1, -1, 2, (*conn).mset},
		{"append", 3, write, 1, 1, 1, (*conn).append},
		{"strlen", 2, read, 1, 1, 1, (*conn).strlen},
		{"incr", 2, write, 1, 1, 1, (*conn).incr},
		{"decr", 2, write, 1, 1, 1, (*conn).incr},
		{"incrby", 3, write, 1, 1, 1, (*conn).incr},
		{"decrby", 3, write, 1, 1, 1, (*conn).incr},
		{"incrbyfloat", 3, write, 1, 1, 1, (*conn).incrbyfloat},
		{"getrange", 4, read, 1, 1, 1, (*conn).getrange},
		{"substr", 4, read, 1, 1, 1, (*conn).getrange},
		{"setrange", 4, write, 1, 1, 1, (*conn).setrange},
		{"lcs", -3, read, 1, 2, 1, (*conn).lcs},
	}
}

func (c *conn) get(tx *db.Tx, a [][]byte) {
	if v, ok := tx.Glance(a[1]); ok {
		c.countLookup(v != nil)
		c.value(v)
		return
	}
	if n, err := tx.Strlen(a[1]); err == nil && n > wholeBytes {
		c.countLookup(true)
		c.sendString(tx, a[1], 0, n)
		return
	}
	v, err := tx.Get(a[1])
	c.countLookup(v != nil || err != nil)
	if err != nil {
		c.err(err)
		return
	}
	c.value(v)
}

// expiry reads the argument of EX, PX, EXAT and PXAT into ms since 1970.
func (c *conn) expiry(tx *db.Tx, a []byte, unit int64, absolute bool, name string) (int64, bool) {
	n, ok := c.integer(a)
	if !ok {
		return 0, false
	}
	now := tx.Now()
	if absolute {
		now = 0
	}
	if n <= 0 || n > math.MaxInt64/unit || n*unit > math.MaxInt64-now {
		c.fail("ERR invalid expire time in '" + name + "' command")
		return 0, false
	}
	return n*unit + now, true
}

// timing is what SET and GETEX say about a key's expiry.
type timing struct {
	option string // in lower case; "" if there is none
	arg    []byte // of the last one
}

// take reads one option about expiry at the beginning of a, and returns of how many arguments it
// is; 0 if there is none. plain is the command's option without an argument.
func (t *timing) take(a [][]byte, plain string) int {
	for _, option := range [...]string{"ex", "px", "exat", "pxat", plain} {
		switch {
		case !is(a[0], option) || t.option != "" && t.option != option:
		case option == plain:
			t.option = option
			return 1
		case len(a) > 1:
			t.option, t.arg = option, a[1]
			return 2
		}
	}
	return 0
}

// expiryOf returns when a key is to expire, 0 for never, or answers with an error.
func (c *conn) expiryOf(tx *db.Tx, t timing, name string) (int64, bool) {
	switch t.option {
	case "ex", "exat":
		return c.expiry(tx, t.arg, 1000, t.option == "exat", name)
	case "px", "pxat":
		return c.expiry(tx, t.arg, 1, t.option == "pxat", name)
	}
	return 0, true
}

func (c *conn) setString(tx *db.Tx, a [][]byte) {
	var nx, xx, get bool
	var t timing
	for i := 3; i < len(a); {
		switch o := a[i]; {
		case is(o, "nx") && !xx:
			nx = true
		case is(o, "xx") && !nx:
			xx = true
		case is(o, "get"):
			get = true
		default:
			n := t.take(a[i:], "keepttl")
			if n == 0 {
				c.fail(msgSyntax)
				return
			}
			i += n
			continue
		}
		i++
	}
	at, ok := c.expiryOf(tx, t, "set")
	if !ok {
		return
	}
	keep := t.option == "keepttl"
	var old db.Value
	if get {
		var err error
		if old, err = tx.Get(a[1]); err != nil {
			c.err(err)
			return
		}
	}
	done := true
	if nx || xx {
		done = tx.Exists(c.stringKind(), a[1]) == xx
	}
	if done {
		if c.long.came == nil {
			tx.Set(a[1], db.Raw(a[2]), keep)
		} else if tx.SetDraft(a[1], c.long.came, a[2], keep) != nil {
			c.fail(msgDraftLost)
			return
		}
		if at != 0 {
			tx.Expire(db.String, a[1], at)
		}
	}
	switch {
	case get:
		c.value(old)
	case done:
		c.ok()
	default:
		c.null()
	}
}

// stringKind is what SETNX and the like ask for: any key, or in a split database
// a string.
func (c *conn) stringKind() db.Kind {
	if c.db.DB.Split() {
		return db.String
	}
	return db.None
}

func (c *conn) setnx(tx *db.Tx, a [][]byte) {
	free := !tx.Exists(c.stringKind(), a[1])
	if free {
		tx.Set(a[1], db.Raw(a[2]), false)
	}
	c.bool(free)
}

func (c *conn) setex(tx *db.Tx, a [][]byte) {
	name, unit := "setex", int64(1000)
	if is(a[0], "psetex") {
		name, unit = "psetex", 1
	}
	if at, ok := c.expiry(tx, a[2], unit, false, name); ok {
		tx.Set(a[1], db.Raw(a[3]), false)
		tx.Expire(db.String, a[1], at)
		c.ok()
	}
}

func (c *conn) getset(tx *db.Tx, a [][]byte) {
	old, err := tx.Get(a[1])
	if err != nil {
		c.err(err)
		return
	}
	tx.Set(a[1], db.Raw(a[2]), false)
	c.value(old)
}

func (c *conn) getdel(tx *db.Tx, a [][]byte) {
	old, err := tx.Get(a[1])
	if err != nil {
		c.err(err)
		return
	}
	if old != nil {
		tx.Del(db.String, a[1])
	}
	c.value(old)
}

func (c *conn) getex(tx *db.Tx, a [][]byte) {
	var t timing
	for rest := a[2:]; len(rest) > 0; {
		n := t.take(rest, "persist")
		if rest = rest[n:]; n == 0 {
			c.fail(msgSyntax)
			return
		}
	}
	v, err := tx.Get(a[1])
	if err != nil {
		c.err(err)
		return
	}
	if v != nil && t.option != "" {
		at, ok := c.expiryOf(tx, t, "getex")
		if !ok {
			return
		}
		tx.Expire(db.String, a[1], at)
	}
	c.value(v)
}

func (c *conn) mget(tx *db.Tx, a [][]byte) {
	c.array(len(a) - 1)
	var hits int64
	for _, key := range a[1:] {
		v, err := tx.Look(key) // another type is as good as nothing
		if v != nil || err != nil {
			hits++
		}
		c.value(v)
	}
	k := &c.stats().keys // An aborted command counts when it is repeated.
	k.hits, k.misses = k.hits+hits, k.misses+int64(len(a)-1)-hits
}

func (c *conn) mset(tx *db.Tx, a [][]byte) {
	ifNew := is(a[0], "msetnx")
	if len(a)%2 == 0 {
		c.fail("ERR wrong number of arguments for '" + c.last + "' command")
		return
	}
	if ifNew {
		for i := 1; i < len(a); i += 2 {
			if tx.Exists(c.stringKind(), a[i]) {
				c.int(0)
				return
			}
		}
	}
	for i := 1; i < len(a); i += 2 {
		tx.Set(a[i], db.Raw(a[i+1]), false)
	}
	if ifNew {
		c.int(1)
	} else {
		c.ok()
	}
}

func (c *conn) append(tx *db.Tx, a [][]byte) {
	if n, ok := c.stringLen(tx, a[1]); ok && c.fits(int(n)+len(a[2])) {
		c.int(patch(tx, a[1], n, a[2], "append"))
	}
}

// stringLen returns the length of a string, or answers that the key is none.
func (c *conn) stringLen(tx *db.Tx, key []byte) (n int64, ok bool) {
	n, err := tx.Strlen(key)
	if err != nil {
		c.err(err)
	}
	return n, err == nil
}

// patch is Tx.Patch for a key that stringLen has taken.
func patch(tx *db.Tx, key []byte, at int64, p []byte, event string) int64 {
	n, _ := tx.Patch(key, at, p, event)
	return n
}

// fits refuses strings that would be too long.
func (c *conn) fits(n int) bool {
	if n > c.parser.limit.bulk {
		c.fail("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
		return false
	}
	return true
}

func (c *conn) strlen(tx *db.Tx, a [][]byte) {
	if n, ok := c.stringLen(tx, a[1]); ok {
		c.int(n)
	}
}

func (c *conn) incr(tx *db.Tx, a [][]byte) {
	delta := int64(1)
	if len(a) == 3 {
		var ok bool
		if delta, ok = c.integer(a[2]); !ok {
			return
		}
	}
	if a[0][0]|0x20 == 'd' {
		if delta == math.MinInt64 {
			c.fail("ERR decrement would overflow")
			return
		}
		delta = -delta
	}
	sum, err := tx.IncrBy(a[1], delta)
	if err != nil {
		c.err(err)
		return
	}
	c.int(sum)
}

func (c *conn) incrbyfloat(tx *db.Tx, a [][]byte) {
	if _, err := tx.Get(a[1]); err != nil {
		c.err(err)
		return
	}
	if _, ok := c.float(a[2]); !ok {
		return
	}
	sum, err := tx.IncrByFloat(a[1], string(a[2]))
	c.floatSum(sum, err)
}

func (c *conn) floatSum(sum []byte, err error) {
	switch err {
	case nil:
		c.bulk(sum)
	case db.ErrOverflow:
		c.fail("ERR increment would produce NaN or Infinity")
	default:
		c.err(err)
	}
}

func (c *conn) getrange(tx *db.Tx, a [][]byte) {
	start, ok1 := c.integer(a[2])
	if !ok1 {
		return
	}
	stop, ok2 := c.integer(a[3])
	if !ok2 {
		return
	}
	n, ok := c.stringLen(tx, a[1])
	if !ok {
		return
	}
	if start < 0 && stop < 0 && start > stop {
		c.text("")
		return
	}
	if start < 0 {
		start = max(start+n, 0)
	}
	if stop < 0 {
		stop = max(stop+n, 0)
	}
	stop = min(stop, n-1)
	if start > stop {
		c.text("")
		return
	}
	c.sendString(tx, a[1], start, stop+1)
}

func (c *conn) setrange(tx *db.Tx, a [][]byte) {
	at, ok := c.integer(a[2])
	if !ok {
		return
	}
	if at < 0 {
		c.fail("ERR offset is out of range")
		return
	}
	n, ok := c.stringLen(tx, a[1])
	if !ok {
		return
	}
	if len(a[3]) == 0 {
		c.int(n)
		return
	}
	if at > int64(c.parser.limit.bulk) || !c.fits(int(at)+len(a[3])) {
		if at > int64(c.parser.limit.bulk) {
			c.fits(math.MaxInt)
		}
		return
	}
	c.int(patch(tx, a[1], at, a[3], "setrange"))
}

func (c *conn) lcs(tx *db.Tx, a [][]byte) {
	n1, err1 := tx.Strlen(a[1])
	n2, err2 := tx.Strlen(a[2])
	if err1 != nil || err2 != nil {
		c.fail("ERR The specified keys must contain string values")
		return
	}
	var length, idx, withLen bool
	var least int64
	for i := 3; i < len(a); i++ {
		switch o := a[i]; {
		case is(o, "len"):
			length = true
		case is(o, "idx"):
			idx = true
		case is(o, "withmatchlen"):
			withLen = true
		case is(o, "minmatchlen") && i+1 < len(a):
			i++
			var ok bool
			if least, ok = c.integer(a[i]); !ok {
				return
			}
		default:
			c.fail(msgSyntax)
			return
		}
	}
	if length && idx {
		c.fail("ERR If you want both the length and indexes, please just use IDX.")
		return
	}
	var x, y []byte
	if cells := (n1 + 1) * (n2 + 1); 4*cells <= min(maxBulk, int64(tx.MaxBytes())) {
		tx.Reserve(int(4 * cells))
		x, y = tx.Part(a[1], 0, n1), tx.Part(a[2], 0, n2)
	} else if 4*cells <= maxBulk {
		c.err(db.ErrMemory)
		return
	} else {
		c.fail("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
		return
	}
	var common []byte
	var matches []match
	const cellsPerStep = 64
	tx.Compute(len(x)*len(y)/cellsPerStep, func() { common, matches = longest(x, y) })
	switch {
	case length:
		c.int(int64(len(common)))
	case !idx:
		c.bulk(common)
	default:
		c.matches(matches, len(common), least, withLen)
	}
}

// match is a run that two strings share: where it begins in each, and its length.
type match struct{ x, y, n int }

func (c *conn) matches(list []match, total int, least int64, withLen bool) {
	var long []match
	for _, m := range list {
		if int64(m.n) >= least {
			long = append(long, m)
		}
	}
	c.mapping(2)
	c.text("matches")
	c.array(len(long))
	for _, m := range long {
		parts := 2
		if withLen {
			parts++
		}
		c.array(parts)
		for _, from := range []int{m.x, m.y} {
			c.array(2)
			c.int(int64(from))
			c.int(int64(from + m.n - 1))
		}
		if withLen {
			c.int(int64(m.n))
		}
	}
	c.text("len")
	c.int(int64(total))
}

// longest returns the longest common subsequence of x and y, and its runs from the
// last to the first.
func longest(x, y []byte) ([]byte, []match) {
	w := len(y) + 1
	t := make([]uint32, (len(x)+1)*w)
	for i := 1; i <= len(x); i++ {
		for j := 1; j <= len(y); j++ {
			if x[i-1] == y[j-1] {
				t[i*w+j] = t[(i-1)*w+j-1] + 1
			} else {
				t[i*w+j] = max(t[(i-1)*w+j], t[i*w+j-1])
			}
		}
	}
	common := make([]byte, t[len(t)-1])
	var runs []match
	at := len(common)
	for i, j := len(x), len(y); i > 0 && j > 0; {
		switch {
		case x[i-1] == y[j-1]:
			at--
			common[at] = x[i-1]
			i--
			j--
			if n := len(runs); n > 0 && runs[n-1].x == i+1 && runs[n-1].y == j+1 {
				runs[n-1] = match{i, j, runs[n-1].n + 1}
			} else {
				runs = append(runs, match{i, j, 1})
			}
		case t[(i-1)*w+j] > t[i*w+j-1]:
			i--
		default:
			j--
		}
	}
	return common, runs
}
