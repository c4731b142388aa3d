package resp

import (
	"bytes"
	"math"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

func streamCommands() []commandRow {
	return []commandRow{
		{"xadd", -5, write, 1, 1, 1, (*conn).xadd},
		{"xlen", 2, read, 1, 1, 1, (*conn).xlen},
		{"xrange", -4, read, 1, 1, 1, (*conn).xrange},
		{"xrevrange", -4, read, 1, 1, 1, (*conn).xrange},
		{"xdel", -3, write, 1, 1, 1, (*conn).xdel},
		{"xtrim", -4, write, 1, 1, 1, (*conn).xtrim},
		{"xsetid", -3, write, 1, 1, 1, (*conn).xsetid},
		{"xread", -4, read | blocking | awaits, 0, 0, 0, (*conn).xread},
		{"xreadgroup", -7, write | blocking, 0, 0, 0, (*conn).xread},
		{"xgroup", -2, write, 2, 2, 1, (*conn).xgroup},
		{"xack", -4, write, 1, 1, 1, (*conn).xack},
		{"xpending", -3, read, 1, 1, 1, (*conn).xpending},
		{"xclaim", -6, write, 1, 1, 1, (*conn).xclaim},
		{"xautoclaim", -6, write, 1, 1, 1, (*conn).xautoclaim},
		{"xinfo", -2, read, 2, 2, 1, (*conn).xinfo},
	}
}

const msgStreamID = "ERR Invalid stream ID specified as stream command argument"

// parseID reads an id whose second part may be missing, and then is seq.
func parseID(a []byte, seq uint64) (id db.StreamID, whole, ok bool) {
	ms, rest, whole := bytes.Cut(a, []byte("-"))
	part := func(p []byte) (uint64, error) {
		return strconv.ParseUint(string(bytes.TrimPrefix(bytes.TrimLeft(p, cSpaces), []byte("+"))), 10, 64)
	}
	var err1, err2 error
	id.Ms, err1 = part(ms)
	id.Seq = seq
	if whole {
		id.Seq, err2 = part(rest)
	}
	return id, whole, err1 == nil && err2 == nil
}

// streamID reads an id, or answers with an error.
func (c *conn) streamID(a []byte) (db.StreamID, bool) {
	id, _, ok := parseID(a, 0)
	if !ok {
		c.fail(msgStreamID)
	}
	return id, ok
}

// idEnd reads an end of a range: an id, one that is left out behind a parenthesis, - or +.
func (c *conn) idEnd(a []byte, high bool) (id db.StreamID, ok bool) {
	switch {
	case string(a) == "-":
		return db.StreamID{}, true
	case string(a) == "+":
		return db.MaxStreamID(), true
	}
	open := len(a) > 1 && a[0] == '('
	if open {
		a = a[1:]
	}
	seq := uint64(0)
	if high {
		seq = math.MaxUint64
	}
	if id, _, ok = parseID(a, seq); !ok {
		c.fail(msgStreamID)
		return id, false
	}
	switch {
	case open && high && id == (db.StreamID{}):
		c.fail("ERR invalid end ID for the interval")
		return id, false
	case open && !high && id == db.MaxStreamID():
		c.fail("ERR invalid start ID for the interval")
		return id, false
	case open && high:
		id = id.Prev()
	case open:
		id = id.Next()
	}
	return id, true
}

func appendID(b []byte, id db.StreamID) []byte {
	return strconv.AppendUint(append(strconv.AppendUint(b, id.Ms, 10), '-'), id.Seq, 10)
}

func (c *conn) entryID(id db.StreamID) {
	var b [48]byte
	c.bulk(appendID(b[:0], id))
}

func (c *conn) entry(id db.StreamID, fields [][]byte) {
	c.array(2)
	c.entryID(id)
	c.list(fields)
}

// counted answers with an array of what fn answers with, of which it returns the number.
// For a streamed reply it calls fn twice.
func (c *conn) counted(fn func() int) int {
	if c.sink != nil {
		return c.sink.counted(fn)
	}
	from := c.end()
	n := fn()
	c.insertHead(from, '*', n)
	return n
}

// stream returns the stream of a key, nil if there is none. It answers if the key holds
// something else.
func (c *conn) stream(tx *db.Tx, key []byte) (*db.Entries, bool) {
	s, err := tx.Entries(key, false)
	if err != nil {
		c.err(err)
	}
	return s, err == nil
}

// adding is what XADD and XTRIM are given before the fields.
type adding struct {
	trim   db.Trim
	trims  bool
	old    bool // NOMKSTREAM
	next   int  // the index of the id
	approx bool
}

// adding reads options from the index i on.
func (c *conn) adding(a [][]byte, i int) (o adding, ok bool) {
	add := is(a[0], "xadd")
	o.trim.Keep = -1
	limit := int64(-1)
options:
	for ; i < len(a); i++ {
		switch w := a[i]; {
		case add && string(w) == "*":
			break options
		case (is(w, "maxlen") || is(w, "minid")) && i+1 < len(a):
			if o.trims {
				c.fail("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
				return o, false
			}
			o.trims = true
			if i++; i+1 < len(a) && (string(a[i]) == "~" || string(a[i]) == "=") {
				o.approx = a[i][0] == '~'
				i++
			}
			if is(w, "minid") {
				if o.trim.Min, ok = c.streamID(a[i]); !ok {
					return o, false
				}
				continue
			}
			if o.trim.Keep, ok = c.integer(a[i]); !ok {
				return o, false
			}
			if o.trim.Keep < 0 {
				c.fail("ERR The MAXLEN argument must be >= 0.")
				return o, false
			}
		case is(w, "limit") && i+1 < len(a):
			i++
			if limit, ok = c.integer(a[i]); !ok {
				return o, false
			}
			if limit < 0 {
				c.fail("ERR The LIMIT argument must be >= 0.")
				return o, false
			}
		case add && is(w, "nomkstream"):
			o.old = true
		case add:
			break options
		default:
			c.fail(msgSyntax)
			return o, false
		}
	}
	switch {
	case limit > 0 && !o.trims:
		c.fail("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
		return o, false
	case limit >= 0 && !o.approx:
		c.fail("ERR syntax error, LIMIT cannot be used without the special ~ option")
		return o, false
	}
	if o.approx { // Redis removes whole nodes then, and many tests know it
		node := max(parseMeasure(c.l.s.config["stream-node-max-entries"]), 1)
		if limit < 0 {
			limit = 100 * node
		}
		o.trim.Node, o.trim.Limit = node, limit
	}
	o.next = i
	return o, true
}

func (c *conn) xadd(tx *db.Tx, a [][]byte) {
	o, ok := c.adding(a, 2)
	if !ok {
		return
	}
	if fields := len(a) - o.next - 1; fields < 2 || fields%2 != 0 {
		if o.next < len(a) && string(a[o.next]) != "*" {
			if _, _, ok := parseAddID(a[o.next]); !ok {
				c.fail(msgStreamID)
				return
			}
		}
		c.fail("ERR wrong number of arguments for 'xadd' command")
		return
	}
	auto := string(a[o.next]) == "*"
	var id db.StreamID
	next := false
	if !auto {
		if id, next, ok = parseAddID(a[o.next]); !ok {
			c.fail(msgStreamID)
			return
		}
		if !next && id == (db.StreamID{}) {
			c.fail("ERR The ID specified in XADD must be greater than 0-0")
			return
		}
	}
	s, ok := c.stream(tx, a[1])
	if !ok {
		return
	}
	if s == nil && o.old {
		c.null()
		return
	}
	var last db.StreamID
	if s != nil {
		last = s.State().Last
	}
	if last == db.MaxStreamID() {
		c.fail("ERR The stream has exhausted the last possible ID, unable to add more items")
		return
	}
	switch {
	case auto:
		if id = (db.StreamID{Ms: uint64(tx.Now())}); id.Compare(last) <= 0 {
			id = last.Next()
		}
	case next && id.Ms == last.Ms && last.Seq < math.MaxUint64:
		id = last.Next()
	}
	if id.Compare(last) <= 0 {
		c.fail("ERR The ID specified in XADD is equal or smaller than the target stream top item")
		return
	}
	if s == nil {
		s, _ = tx.Entries(a[1], true)
	}
	s.Add(id, a[o.next+1:])
	if o.trims {
		s.Trim(o.trim)
	}
	c.entryID(id)
}

// parseAddID reads an id for XADD; with next its second part is to be chosen.
func parseAddID(a []byte) (id db.StreamID, next, ok bool) {
	if ms, found := bytes.CutSuffix(a, []byte("-*")); found {
		id, whole, ok := parseID(ms, 0)
		return id, true, ok && !whole
	}
	id, _, ok = parseID(a, 0)
	return id, false, ok
}

func (c *conn) xlen(tx *db.Tx, a [][]byte) { c.length(tx, db.Stream, a[1]) }

func (c *conn) xrange(tx *db.Tx, a [][]byte) {
	back := is(a[0], "xrevrange")
	low, high := a[2], a[3]
	if back {
		low, high = high, low
	}
	from, ok := c.idEnd(low, false)
	if !ok {
		return
	}
	to, ok := c.idEnd(high, true)
	if !ok {
		return
	}
	count := int64(math.MaxInt64)
	for i := 4; i < len(a); i++ {
		if !is(a[i], "count") || i+1 == len(a) {
			c.fail(msgSyntax)
			return
		}
		i++
		if count, ok = c.integer(a[i]); !ok {
			return
		}
	}
	s, ok := c.stream(tx, a[1])
	switch {
	case !ok:
	case s == nil:
		c.array(0)
	case count <= 0:
		c.nullArray()
	default:
		c.entries(s, from, to, back, count)
	}
}

// entries answers with at most count entries of a range.
func (c *conn) entries(s *db.Entries, from, to db.StreamID, back bool, count int64) int {
	return c.counted(func() (n int) {
		s.Each(from, to, back, func(id db.StreamID, fields [][]byte) bool {
			c.entry(id, fields)
			n++
			return int64(n) < count
		})
		return n
	})
}

// ids reads arguments that are ids.
func (c *conn) ids(a [][]byte) ([]db.StreamID, bool) {
	list := make([]db.StreamID, len(a))
	for i := range a {
		var ok bool
		if list[i], ok = c.streamID(a[i]); !ok {
			return nil, false
		}
	}
	return list, true
}

func (c *conn) xdel(tx *db.Tx, a [][]byte) {
	s, ok := c.stream(tx, a[1])
	if s == nil {
		if ok {
			c.int(0)
		}
		return
	}
	ids, ok := c.ids(a[2:])
	if !ok {
		return
	}
	n := int64(0)
	for _, id := range ids {
		if s.Del(id) {
			n++
		}
	}
	c.int(n)
}

func (c *conn) xtrim(tx *db.Tx, a [][]byte) {
	o, ok := c.adding(a, 2)
	if !ok {
		return
	}
	s, ok := c.stream(tx, a[1])
	switch {
	case !ok:
	case s == nil:
		c.int(0)
	default:
		c.int(s.Trim(o.trim))
	}
}

func (c *conn) xsetid(tx *db.Tx, a [][]byte) {
	last, ok := c.streamID(a[2])
	if !ok {
		return
	}
	added := int64(-1)
	var gone *db.StreamID
	for i := 3; i < len(a); i += 2 {
		switch {
		case is(a[i], "entriesadded") && i+1 < len(a):
			if added, ok = c.integer(a[i+1]); !ok {
				return
			}
			if added < 0 {
				c.fail("ERR entries_added must be positive")
				return
			}
		case is(a[i], "maxdeletedid") && i+1 < len(a):
			id, ok := c.streamID(a[i+1])
			if !ok {
				return
			}
			if id.Compare(last) > 0 {
				c.fail("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
				return
			}
			gone = &id
		default:
			c.fail(msgSyntax)
			return
		}
	}
	s, ok := c.stream(tx, a[1])
	if !ok {
		return
	}
	if s == nil {
		c.fail(msgNoKey)
		return
	}
	st := s.State()
	top := db.StreamID{}
	s.Each(db.StreamID{}, db.MaxStreamID(), true, func(id db.StreamID, _ [][]byte) bool { top = id; return false })
	switch {
	case last.Compare(top) < 0:
		c.fail("ERR The ID specified in XSETID is smaller than the target stream top item")
		return
	case added >= 0 && added < s.Len():
		c.fail("ERR The entries_added specified in XSETID is smaller than the target stream length")
		return
	}
	if st.Last = last; added >= 0 {
		st.Added = added
	}
	if gone != nil && *gone != (db.StreamID{}) {
		st.Gone = *gone
	}
	s.SetState(st)
	c.ok()
}

// reading is what XREAD and XREADGROUP are given.
type reading struct {
	count           int64
	block           time.Duration // -1 if it does not wait
	blockAt         int           // where that is in the arguments
	group, consumer []byte
	noAck           bool
	keys            [][]byte
	from            []db.StreamID // after which entries are wanted
	fresh           []bool        // wants what the group has not seen
	waiting         bool
}

func (c *conn) readingArgs(a [][]byte) (r reading, ids [][]byte, ok bool) {
	group := is(a[0], "xreadgroup")
	r.count, r.block = math.MaxInt64, -1
	for i := 1; i < len(a); i++ {
		switch o := a[i]; {
		case is(o, "block") && i+1 < len(a):
			if c.fd < 0 {
				c.fail("ERR " + string(a[0]) + " command is not allowed with BLOCK option from scripts")
				return r, nil, false
			}
			i++
			ms, ok := db.ParseInt(a[i])
			if !ok || ms > 1e12 {
				c.fail("ERR timeout is not an integer or out of range")
				return r, nil, false
			}
			if ms < 0 {
				c.fail("ERR timeout is negative")
				return r, nil, false
			}
			r.block, r.blockAt = time.Duration(ms)*time.Millisecond, i
		case is(o, "count") && i+1 < len(a):
			i++
			if r.count, ok = c.integer(a[i]); !ok {
				return r, nil, false
			}
			if r.count <= 0 {
				r.count = math.MaxInt64
			}
		case is(o, "streams") && i+1 < len(a):
			rest := a[i+1:]
			if len(rest)%2 != 0 {
				c.fail("ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.")
				return r, nil, false
			}
			if group && r.group == nil {
				c.fail("ERR Missing GROUP option for XREADGROUP")
				return r, nil, false
			}
			r.keys = rest[:len(rest)/2]
			return r, rest[len(rest)/2:], true
		case is(o, "group") && i+2 < len(a):
			if !group {
				c.fail("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")
				return r, nil, false
			}
			r.group, r.consumer = a[i+1], a[i+2]
			i += 2
		case is(o, "noack"):
			if !group {
				c.fail("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.")
				return r, nil, false
			}
			r.noAck = true
		default:
			c.fail(msgSyntax)
			return r, nil, false
		}
	}
	c.fail(msgSyntax)
	return r, nil, false
}

func (c *conn) xread(tx *db.Tx, a [][]byte) {
	r, ids, ok := c.readingArgs(a)
	if !ok {
		return
	}
	r.from, r.fresh = make([]db.StreamID, len(ids)), make([]bool, len(ids))
	for i, key := range r.keys {
		s, ok := c.stream(tx, key)
		if !ok {
			return
		}
		if r.group != nil && (s == nil || s.Group(r.group) == nil) {
			c.fail("NOGROUP No such key '" + string(key) + "' or consumer group '" + string(r.group) + "' in XREADGROUP with GROUP option")
			return
		}
		switch id := string(ids[i]); {
		case id == "$" && r.group != nil:
			c.fail("ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.")
			return
		case id == "$":
			if s != nil {
				r.from[i] = s.State().Last
			}
		case id == "+" && r.group != nil:
			c.fail("ERR The + ID is meaningless in the context of XREADGROUP: use > for new entries, or an ID for the consumer's history.")
			return
		case id == "+": // the last entry, or else the next
			if s != nil {
				r.from[i] = s.State().Last
				s.Each(db.StreamID{}, db.MaxStreamID(), true, func(last db.StreamID, _ [][]byte) bool {
					r.from[i] = last.Prev()
					return false
				})
			}
		case id == ">" && r.group == nil:
			c.fail("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.")
			return
		case id == ">":
			r.fresh[i] = true
		default:
			if r.from[i], ok = c.streamID(ids[i]); !ok {
				return
			}
		}
	}
	if r.block < 0 {
		if !c.read(tx, &r) {
			c.nullArray()
		}
		return
	}
	for i := 0; r.group == nil && i < len(ids); i++ { // "$" keeps its meaning if the wait begins anew
		ids[i] = appendID(nil, r.from[i])
	}
	r.group, r.consumer = bytes.Clone(r.group), bytes.Clone(r.consumer)
	for i := 0; r.group == nil && i < len(ids); i++ { // "$" keeps its meaning if the wait begins anew
		ids[i] = appendID(nil, r.from[i])
	}
	c.blockFor(tx, a, r.keys, r.block, r.blockAt, db.Stream, func(tx *db.Tx) bool {
		done := c.read(tx, &r)
		r.waiting = true
		return done
	}, c.nullArray)
}

// read answers with what there is for a reader, or returns false if that is nothing. One
// that has waited gets the entries of one stream.
func (c *conn) read(tx *db.Tx, r *reading) bool {
	if c.sink != nil {
		return c.readStreamed(tx, r)
	}
	from, n := c.end(), 0
	for i, key := range r.keys {
		if n > 0 && r.waiting {
			break
		}
		s, err := tx.Entries(key, false)
		if r.group == nil {
			if s == nil || s.State().Last.Compare(r.from[i]) <= 0 {
				continue
			}
			at := c.end()
			c.ofStream(key)
			if c.entries(s, r.from[i].Next(), db.MaxStreamID(), false, r.count) == 0 {
				c.truncate(at)
				continue
			}
			n++
			continue
		}
		if err != nil || s == nil {
			c.truncate(from)
			c.fail("UNBLOCKED the stream key no longer exists")
			return true
		}
		g := s.Group(r.group)
		if g == nil {
			c.truncate(from)
			c.fail("NOGROUP the consumer group this client was blocked on no longer exists")
			return true
		}
		at := c.end()
		c.ofStream(key)
		if c.readGroup(tx, r, i, s, g) {
			n++
		} else {
			c.truncate(at)
		}
	}
	if n == 0 {
		return false
	}
	c.insertHead(from, c.streamsKind(), n)
	return true
}

// streamsKind returns the type of the answer of a reader.
func (c *conn) streamsKind() byte {
	if c.proto == 3 {
		return '%'
	}
	return '*'
}

// ofStream begins the entries of a stream in the answer of a reader.
func (c *conn) ofStream(key []byte) {
	if c.proto != 3 {
		c.array(2)
	}
	c.bulk(key)
}
