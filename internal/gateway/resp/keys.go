package resp

import (
	"bytes"
	"hash/maphash"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/medium/db"
)

func keyCommands() []commandRow {
	return []commandRow{
		{"del", -2, write, 1, -1, 1, (*conn).del},
		{"unlink", -2, write, 1, -1, 1, (*conn).del},
		{"exists", -2, read, 1, -1, 1, (*conn).exists},
		{"touch", -2, read, 1, -1, 1, (*conn).exists},
		{"type", 2, read, 1, 1, 1, (*conn).kind},
		{"keys", 2, read, 0, 0, 0, (*conn).keys},
		{"scan", -2, read, 0, 0, 0, (*conn).scan},
		{"randomkey", 1, read, 0, 0, 0, (*conn).randomkey},
		{"rename", 3, write, 1, 2, 1, (*conn).rename},
		{"renamenx", 3, write, 1, 2, 1, (*conn).rename},
		{"expire", -3, write, 1, 1, 1, (*conn).expire},
		{"pexpire", -3, write, 1, 1, 1, (*conn).expire},
		{"expireat", -3, write, 1, 1, 1, (*conn).expire},
		{"pexpireat", -3, write, 1, 1, 1, (*conn).expire},
		{"ttl", 2, read, 1, 1, 1, (*conn).ttl},
		{"pttl", 2, read, 1, 1, 1, (*conn).ttl},
		{"expiretime", 2, read, 1, 1, 1, (*conn).ttl},
		{"pexpiretime", 2, read, 1, 1, 1, (*conn).ttl},
		{"persist", 2, write, 1, 1, 1, (*conn).persist},
		{"object", -2, read, 2, 2, 1, (*conn).object},
		{"memory", -2, read, 0, 0, 0, (*conn).memory},
		{"dump", 2, read, 1, 1, 1, (*conn).dump},
		{"restore", -4, write, 1, 1, 1, (*conn).restore},
		{"copy", -3, write, 1, 2, 1, (*conn).copy},
		{"move", 3, write, 1, 1, 1, (*conn).move},
		{"sort", -2, write, 1, 1, 1, (*conn).sort},
		{"sort_ro", -2, read, 1, 1, 1, (*conn).sort},
	}
}

func (c *conn) del(tx *db.Tx, a [][]byte) {
	var n int64
	for _, key := range a[1:] {
		if tx.Del(db.None, key) {
			n++
		}
	}
	c.int(n)
}

func (c *conn) exists(tx *db.Tx, a [][]byte) {
	var n int64
	for _, key := range a[1:] {
		if tx.ForgetReads(); tx.Exists(db.None, key) {
			n++
		}
	}
	c.int(n)
}

func (c *conn) kind(tx *db.Tx, a [][]byte) { c.status(tx.Kind(a[1]).String()) }

// prefix returns the range of names that can match a pattern: those that begin as
// it does.
func prefix(pattern []byte) (low, high db.Bound) {
	n := bytes.IndexAny(pattern, `*?[\`)
	if n < 0 {
		n = len(pattern)
	}
	if n == 0 {
		return low, high
	}
	low.Name = bytes.Clone(pattern[:n])
	for end := bytes.Clone(low.Name); len(end) > 0; end = end[:len(end)-1] {
		if end[len(end)-1]++; end[len(end)-1] != 0 {
			return low, db.Bound{Name: end, Open: true}
		}
	}
	return low, high
}

// spaces returns the kinds of which Names has to be asked to see all keys.
func (c *conn) spaces() []db.Kind {
	if c.db.DB.Split() {
		return []db.Kind{db.String, db.List, db.Hash, db.Set, db.ZSet}
	}
	return []db.Kind{db.None}
}

func (c *conn) keys(tx *db.Tx, a [][]byte) {
	low, high := prefix(a[1])
	all := string(a[1]) == "*"
	c.counted(func() (n int) {
		tx.Next()
		seen := make(map[string]bool)
		for _, kind := range c.spaces() {
			tx.Names(kind, low, high, false, func(name []byte, _ db.Kind) bool {
				if (all || glob(a[1], name)) && !seen[string(name)] {
					if c.db.DB.Split() {
						tx.Hold(len(name))
						seen[string(name)] = true
					}
					c.bulk(name)
					n++
				}
				return !c.cut
			})
		}
		return n
	})
}

// cursors remembers where scans stand. A cursor is a number that says little, so
// the name is kept here; one that is forgotten begins again, which shows names
// twice but leaves out none.
type cursors struct {
	seed  maphash.Seed
	names map[uint64]string
	order []uint64
	bytes int // of the names
}

const maxCursors = 1 << 16

func newCursors() *cursors {
	return &cursors{seed: maphash.MakeSeed(), names: make(map[uint64]string)}
}

func (cs *cursors) keep(name string, maxBytes int) uint64 {
	n := maphash.String(cs.seed, name) >> 11 // clients in JavaScript make it a float, exact to 53 bits
	if n == 0 {
		n = 1
	}
	if _, known := cs.names[n]; !known {
		for len(cs.order) == maxCursors || len(cs.order) > 0 && cs.bytes+len(name) > maxBytes {
			cs.bytes -= len(cs.names[cs.order[0]])
			delete(cs.names, cs.order[0])
			cs.order = cs.order[1:]
		}
		cs.order = append(cs.order, n)
	}
	cs.bytes += len(name) - len(cs.names[n])
	cs.names[n] = name
	return n
}

// scanArgs are the options of SCAN and its kin.
type scanArgs struct {
	from  string // "" from the beginning, else what the cursor stands for
	match []byte
	count int64
	kind  db.Kind
	only  bool // kind is asked for

	noValues bool
}

func (c *conn) scanArgs(cursor []byte, a [][]byte, name string) (o scanArgs, ok bool) {
	n, err := strconv.ParseUint(string(cursor), 10, 64)
	if err != nil {
		c.fail("ERR invalid cursor")
		return o, false
	}
	o.from, o.count = c.l.s.cursors.names[n], 10
	for i := 0; i < len(a); i += 2 {
		switch {
		case is(a[i], "novalues"):
			if o.noValues = name == "hscan"; !o.noValues {
				c.fail("ERR NOVALUES option can only be used in HSCAN")
				return o, false
			}
			i--
		case i+1 == len(a):
			c.fail(msgSyntax)
			return o, false
		case is(a[i], "match"):
			o.match = a[i+1]
		case is(a[i], "count"):
			if o.count, ok = c.integer(a[i+1]); !ok {
				return o, false
			}
			if o.count < 1 {
				c.fail(msgSyntax)
				return o, false
			}
		case is(a[i], "type") && name == "scan":
			o.only = true
			for k := db.String; k <= db.Stream; k++ {
				if is(a[i+1], k.String()) {
					o.kind = k
				}
			}
		default:
			c.fail(msgSyntax)
			return o, false
		}
	}
	return o, true
}

func (o *scanArgs) matches(name []byte) bool { return o.match == nil || glob(o.match, name) }

func (c *conn) scan(tx *db.Tx, a [][]byte) {
	o, ok := c.scanArgs(a[1], a[2:], "scan")
	if !ok {
		return
	}
	low, high := prefix(o.match)
	first := db.None
	if o.from != "" {
		first = db.Kind(o.from[0])
		low = db.Bound{Name: []byte(o.from[1:]), Open: true}
	}
	var list [][]byte
	var last string
	var looked int64
	page := allowance(scanPageBytes)
	for _, kind := range c.spaces() {
		if kind < first || looked == o.count {
			continue
		}
		if kind != first && first != db.None {
			low, _ = prefix(o.match)
		}
		tx.Names(kind, low, high, false, func(name []byte, k db.Kind) bool {
			if o.matches(name) && (!o.only || o.kind == k) {
				if list = append(list, bytes.Clone(name)); !page.take(name) {
					o.count = looked + 1
				}
			}
			looked++
			last = string(append([]byte{byte(kind)}, name...))
			return looked < o.count
		})
	}
	if looked < o.count {
		last = ""
	}
	c.scanned(last)
	c.list(list)
}

// scanned begins the reply of a scan: the cursor after last, or 0 at the end.
func (c *conn) scanned(last string) {
	c.noteScan(last != "")
	var n uint64
	if last != "" {
		n = c.l.s.cursors.keep(last, c.l.s.caches.cursorLimit())
	}
	c.array(2)
	c.text(strconv.FormatUint(n, 10))
}

// scanElements answers HSCAN, SSCAN and ZSCAN.
func (c *conn) scanElements(tx *db.Tx, a [][]byte) {
	o, ok := c.scanArgs(a[2], a[3:], c.nameOf(a))
	if !ok {
		return
	}
	kind := db.Hash
	switch a[0][0] | 0x20 {
	case 's':
		kind = db.Set
	case 'z':
		kind = db.ZSet
	}
	n, err := tx.Len(kind, a[1])
	if err != nil {
		c.err(err)
		return
	}
	if n <= 128 { // small ones come at once, as in Redis
		o.count = max(o.count, n+1)
	}
	low, high := prefix(o.match)
	if o.from != "" {
		low = db.Bound{Name: []byte(o.from[1:]), Open: true}
	}
	var list [][]byte
	var last string
	var looked int64
	page := allowance(scanPageBytes)
	tx.Each(kind, a[1], low, high, false, func(name []byte, v db.Value) bool {
		if o.matches(name) {
			list = append(list, name)
			switch {
			case o.noValues:
			case kind == db.Hash:
				list = append(list, v.Text())
			case kind == db.ZSet:
				list = append(list, c.scoreText(db.ScoreOf(v)))
			}
			if !page.take(name) || !page.take(v) {
				o.count = looked + 1
			}
		}
		looked++
		last = "\x00" + string(name)
		return looked < o.count
	})
	if looked < o.count {
		last = ""
	}
	c.scanned(last)
	c.list(list)
}

func (c *conn) scoreText(s db.Score) []byte {
	if c.db.DB.Split() {
		return strconv.AppendInt(nil, s.Int(), 10)
	}
	return appendFloat(nil, s.Float())
}

func (c *conn) randomkey(tx *db.Tx, _ [][]byte) {
	if name := tx.RandomName(c.l.s.rng); name != nil {
		c.bulk(name)
	} else {
		c.null()
	}
}

func (c *conn) rename(tx *db.Tx, a [][]byte) {
	ifNew := is(a[0], "renamenx")
	if ifNew && tx.Exists(db.None, a[1]) && tx.Exists(db.None, a[2]) {
		c.int(0)
		return
	}
	if err := tx.Rename(db.None, a[1], a[2]); err != nil {
		c.err(err)
	} else if ifNew {
		c.int(1)
	} else {
		c.ok()
	}
}

func (c *conn) expire(tx *db.Tx, a [][]byte) {
	var nx, xx, gt, lt bool
	for _, o := range a[3:] {
		switch {
		case is(o, "nx"):
			nx = true
		case is(o, "xx"):
			xx = true
		case is(o, "gt"):
			gt = true
		case is(o, "lt"):
			lt = true
		default:
			c.fail("ERR Unsupported option " + string(o))
			return
		}
	}
	if nx && (xx || gt || lt) {
		c.fail("ERR NX and XX, GT or LT options at the same time are not compatible")
		return
	}
	if gt && lt {
		c.fail("ERR GT and LT options at the same time are not compatible")
		return
	}
	n, ok := c.integer(a[2])
	if !ok {
		return
	}
	name := c.nameOf(a)
	unit, base := int64(1000), tx.Now()
	if name[0] == 'p' {
		unit = 1
	}
	if name[len(name)-1] == 't' {
		base = 0
	}
	if n > math.MaxInt64/unit || n < math.MinInt64/unit || n > 0 && n*unit > math.MaxInt64-base {
		c.fail("ERR invalid expire time in '" + name + "' command")
		return
	}
	at := max(n*unit+base, 1)
	old, there := tx.Expires(db.None, a[1])
	if !there || nx && old != 0 || xx && old == 0 || gt && (old == 0 || at <= old) || lt && old != 0 && at >= old {
		c.int(0)
		return
	}
	c.bool(tx.Expire(db.None, a[1], at))
}

func (c *conn) ttl(tx *db.Tx, a [][]byte) {
	at, ok := tx.Expires(db.None, a[1])
	switch {
	case !ok:
		c.int(-2)
	case at == 0:
		c.int(-1)
	case is(a[0], "ttl"):
		c.int((max(at-tx.Now(), 0) + 500) / 1000)
	case is(a[0], "pttl"):
		c.int(max(at-tx.Now(), 0))
	case is(a[0], "expiretime"):
		c.int((at + 500) / 1000)
	default:
		c.int(at)
	}
}

func (c *conn) persist(tx *db.Tx, a [][]byte) {
	at, _ := tx.Expires(db.None, a[1])
	if at != 0 {
		tx.Expire(db.None, a[1], 0)
	}
	c.bool(at != 0)
}

func (c *conn) object(tx *db.Tx, a [][]byte) {
	if len(a) == 2 && is(a[1], "help") {
		c.help("OBJECT", "ENCODING <key>", "FREQ <key>", "IDLETIME <key>", "REFCOUNT <key>")
		return
	}
	if len(a) != 3 {
		c.subcommand(a)
		return
	}
	if !tx.Exists(db.None, a[2]) {
		c.null()
		return
	}
	switch sub := a[1]; {
	case is(sub, "encoding"):
		c.text(c.encoding(tx, a[2]))
	case is(sub, "refcount"):
		c.int(1)
	case is(sub, "idletime"):
		c.int(0)
	case is(sub, "freq"):
		c.fail("ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.")
	default:
		c.subcommand(a)
	}
}

// encoding says what Redis would use for a value like this. Here all is in the
// index.
func (c *conn) encoding(tx *db.Tx, key []byte) string {
	kind := tx.Kind(key)
	if kind == db.String {
		const embedded = 44
		head := tx.Part(key, 0, embedded+1)
		if _, ok := db.ParseInt(head); ok {
			return "int"
		}
		if len(head) <= embedded {
			return "embstr"
		}
		return "raw"
	}
	n, _ := tx.Len(kind, key)
	small := n <= 128
	switch kind {
	case db.List:
		return "quicklist"
	case db.Set:
		if n <= 512 {
			ints := true
			tx.Each(kind, key, db.Bound{}, db.Bound{}, false, func(name []byte, _ db.Value) bool {
				_, ints = db.ParseInt(name)
				return ints
			})
			if ints {
				return "intset"
			}
		}
		return "hashtable"
	case db.Hash:
		if n <= 512 && tx.FirstFieldExpiry(key) != 0 {
			return "listpackex"
		} else if n <= 512 {
			return "listpack"
		}
		return "hashtable"
	}
	if small {
		return "listpack"
	}
	return "skiplist"
}

func (c *conn) memory(tx *db.Tx, a [][]byte) {
	switch sub := a[1]; {
	case is(sub, "usage") && len(a) >= 3:
		kind := tx.Kind(a[2])
		if kind == db.None {
			c.null()
			return
		}
		size := int64(len(a[2])) + 32
		if n, err := tx.Strlen(a[2]); err == nil {
			size += n
		}
		if kind != db.String {
			n, _ := tx.Len(kind, a[2])
			c.int(size + c.elementSize(tx, kind, a[2])*n)
			return
		}
		c.int(size)
	case is(sub, "doctor"):
		c.text("Memory is bounded: what is not used lies on the disks.")
	case is(sub, "purge"):
		c.ok()
	case is(sub, "help"):
		c.help("MEMORY", "DOCTOR", "PURGE", "USAGE <key> [SAMPLES <count>]")
	default:
		c.subcommand(a)
	}
}

// elementSize returns the mean size of a few elements.
func (c *conn) elementSize(tx *db.Tx, kind db.Kind, key []byte) int64 {
	var sum, n int64
	add := func(size int) bool { sum += int64(size) + 24; n++; return n < 16 }
	if kind == db.List {
		tx.Range(key, 0, 15, func(v db.Value) bool { return add(len(v)) })
	} else {
		tx.Each(kind, key, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool { return add(len(name) + len(v)) })
	}
	return sum / max(n, 1)
}
