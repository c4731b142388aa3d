package resp

import (
	"bytes"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/medium/db"
)

// Groups of consumers of streams.

// seen notes that a consumer asked for something. If there is none of that name it is new.
func seen(tx *db.Tx, g *db.Group, name []byte) {
	m := g.Consumer(name)
	if m == nil {
		m = &db.Consumer{Name: name}
	}
	m.Seen = tx.Now()
	g.Keep(m)
}

// readGroup answers with the entries of one stream for XREADGROUP; false if there are none.
func (c *conn) readGroup(tx *db.Tx, r *reading, i int, s *db.Entries, g *db.Group) bool {
	if !r.fresh[i] {
		seen(tx, g, r.consumer)
		c.history(tx, s, g, r.consumer, r.from[i], r.count)
		return true
	}
	if s.State().Last.Compare(g.Last) <= 0 || g.Last == db.MaxStreamID() {
		return false
	}
	var ids []db.StreamID
	n := c.counted(func() int {
		s.Each(g.Last.Next(), db.MaxStreamID(), false, func(id db.StreamID, fields [][]byte) bool {
			c.entry(id, fields)
			ids = append(ids, id)
			return int64(len(ids)) < r.count
		})
		return len(ids)
	})
	if n == 0 {
		return false
	}
	seen(tx, g, r.consumer)
	first := s.First()
	for _, id := range ids {
		if g.Read >= 0 && !holes(s, id) {
			g.Read++
		} else {
			g.Read = before(s, first, id)
		}
		g.Last = id
	}
	g.Save()
	if !r.noAck {
		for _, id := range ids {
			g.Deliver(id, db.Delivery{Consumer: r.consumer, Time: tx.Now(), Count: 1})
		}
	}
	return true
}

// history answers with what a consumer has not acknowledged, after an id.
func (c *conn) history(tx *db.Tx, s *db.Entries, g *db.Group, consumer []byte, from db.StreamID, count int64) {
	var ids []db.StreamID
	var list []db.Delivery
	if from != db.MaxStreamID() {
		g.DeliveriesTo(g.Consumer(consumer), from.Next(), db.MaxStreamID(), func(id db.StreamID, d db.Delivery) bool {
			tx.Hold(0)
			ids, list = append(ids, id), append(list, d)
			return int64(len(ids)) < count
		})
	}
	c.array(len(ids))
	for i, id := range ids {
		fields := s.Get(id)
		if fields == nil {
			c.array(2)
			c.entryID(id)
			c.nullArray()
			continue
		}
		c.entry(id, fields)
		g.Deliver(id, db.Delivery{Consumer: consumer, Time: tx.Now(), Count: list[i].Count + 1})
	}
}

// holes reports whether an entry after id was deleted by name, so that nobody can count
// them by their ids.
func holes(s *db.Entries, id db.StreamID) bool {
	gone := s.State().Gone
	return s.Len() > 0 && gone != (db.StreamID{}) && id.Compare(gone) <= 0 && s.First().Compare(gone) <= 0
}

// before returns how many entries were ever added up to an id, -1 if nobody knows. first
// is the first that is there.
func before(s *db.Entries, first, id db.StreamID) int64 {
	st := s.State()
	switch {
	case st.Added == 0:
		return 0
	case id.Compare(st.Last) == 0 || s.Len() == 0 && id.Compare(st.Last) < 0:
		return st.Added
	case id.Compare(st.Last) > 0 || st.Gone != (db.StreamID{}) && st.Gone.Compare(first) >= 0:
		return -1
	case id.Compare(first) < 0:
		return st.Added - s.Len()
	case id == first:
		return st.Added - s.Len() + 1
	}
	return -1
}

// lag answers with how many entries a group has not read, null if nobody knows.
func (c *conn) lag(s *db.Entries, g *db.Group) {
	read := g.Read
	if added := s.State().Added; added == 0 {
		c.int(0)
		return
	} else if read < 0 || holes(s, g.Last) {
		read = before(s, s.First(), g.Last)
	}
	if read < 0 {
		c.null()
		return
	}
	c.int(s.State().Added - read)
}

// group returns a stream's group, or answers with an error of XPENDING and the like.
func (c *conn) group(tx *db.Tx, key, name []byte) (*db.Entries, *db.Group) {
	s, ok := c.stream(tx, key)
	if !ok {
		return nil, nil
	}
	if s != nil {
		if g := s.Group(name); g != nil {
			return s, g
		}
	}
	c.fail("NOGROUP No such key '" + string(key) + "' or consumer group '" + string(name) + "'")
	return nil, nil
}

func (c *conn) xgroup(tx *db.Tx, a [][]byte) {
	switch sub := a[1]; {
	case is(sub, "help"):
		c.help("XGROUP", "CREATE <key> <groupname> <id|$> [option]", "    Create a new consumer group. Options are:", "    * MKSTREAM",
			"      Create the empty stream if it does not exist.", "    * ENTRIESREAD entries_read", "      Set the group's entries_read counter (internal use).",
			"CREATECONSUMER <key> <groupname> <consumer>", "    Create a new consumer in the specified group.",
			"DELCONSUMER <key> <groupname> <consumer>", "    Remove the specified consumer.",
			"DESTROY <key> <groupname>", "    Remove the specified group.",
			"SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]", "    Set the current group ID and entries_read counter.")
	case is(sub, "create"), is(sub, "setid"):
		c.groupAt(tx, a, is(sub, "create"))
	default:
		if _, g := c.groupOf(tx, a[2], a[3], is(sub, "destroy")); g != nil {
			c.changeGroup(tx, g, a)
		}
	}
}

// changeGroup runs DESTROY, CREATECONSUMER and DELCONSUMER.
func (c *conn) changeGroup(tx *db.Tx, g *db.Group, a [][]byte) {
	if is(a[1], "destroy") {
		g.Drop()
		c.int(1)
		return
	}
	m := g.Consumer(a[4])
	switch {
	case is(a[1], "createconsumer"):
		if m == nil {
			seen(tx, g, a[4])
		}
		c.bool(m == nil)
	case m == nil:
		c.int(0)
	default:
		c.int(m.Pending)
		g.DropConsumer(m)
	}
}

// groupOf is group for XGROUP and XINFO, which have other errors; if it may be missing the
// answer is 0.
func (c *conn) groupOf(tx *db.Tx, key, name []byte, missing bool) (*db.Entries, *db.Group) {
	s, ok := c.stream(tx, key)
	if !ok {
		return nil, nil
	}
	if s == nil {
		c.fail("ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.")
		return nil, nil
	}
	g := s.Group(name)
	if g == nil && missing {
		c.int(0)
	} else if g == nil {
		c.fail("NOGROUP No such consumer group '" + string(name) + "' for key name '" + string(key) + "'")
	}
	return s, g
}

// groupAt runs XGROUP CREATE and SETID.
func (c *conn) groupAt(tx *db.Tx, a [][]byte, create bool) {
	makes, read := false, int64(-1)
	for i := 5; i < len(a); i++ {
		switch {
		case create && is(a[i], "mkstream"):
			makes = true
		case is(a[i], "entriesread") && i+1 < len(a):
			i++
			var ok bool
			if read, ok = c.integer(a[i]); !ok {
				return
			}
			if read < -1 {
				c.fail("ERR value for ENTRIESREAD must be positive or -1")
				return
			}
		default:
			c.subcommand(a)
			return
		}
	}
	s, ok := c.stream(tx, a[2])
	if !ok {
		return
	}
	var g *db.Group
	if s == nil && !makes || s != nil && !create {
		if s, g = c.groupOf(tx, a[2], a[3], false); g == nil {
			return
		}
	}
	var last db.StreamID
	switch id := string(a[4]); {
	case id == "$":
		if s != nil {
			last = s.State().Last
		}
	case !create && id == "-":
	case !create && id == "+":
		last = db.MaxStreamID()
	default:
		if last, ok = c.streamID(a[4]); !ok {
			return
		}
	}
	switch {
	case !create:
		g.Last, g.Read = last, read
		g.Save()
	case s != nil && s.Group(a[3]) != nil:
		c.fail("BUSYGROUP Consumer Group name already exists")
		return
	default:
		if s == nil {
			s, _ = tx.Entries(a[2], true)
		}
		s.NewGroup(a[3], last, read)
	}
	c.ok()
}

func (c *conn) xack(tx *db.Tx, a [][]byte) {
	s, ok := c.stream(tx, a[1])
	if !ok {
		return
	}
	var g *db.Group
	if s != nil {
		g = s.Group(a[2])
	}
	if g == nil {
		c.int(0)
		return
	}
	ids, ok := c.ids(a[3:])
	if !ok {
		return
	}
	n := int64(0)
	for _, id := range ids {
		if g.Ack(id) {
			n++
		}
	}
	c.int(n)
}

func (c *conn) xpending(tx *db.Tx, a [][]byte) {
	at, idle := 3, int64(0)
	var ok bool
	if len(a) == 3 {
		if _, g := c.group(tx, a[1], a[2]); g != nil {
			c.pendingSummary(g)
		}
		return
	}
	if len(a) < 6 || len(a) > 9 {
		c.fail(msgSyntax)
		return
	}
	if is(a[3], "idle") {
		if idle, ok = c.integer(a[4]); !ok {
			return
		}
		at = 5
	}
	if len(a) < at+3 {
		c.fail(msgSyntax)
		return
	}
	count, ok := c.integer(a[at+2])
	if !ok {
		return
	}
	from, ok := c.idEnd(a[at], false)
	if !ok {
		return
	}
	to, ok := c.idEnd(a[at+1], true)
	if !ok {
		return
	}
	_, g := c.group(tx, a[1], a[2])
	if g == nil {
		return
	}
	var of *db.Consumer
	if len(a) > at+3 {
		of = g.Consumer(a[at+3])
	}
	if len(a) > at+3 && of == nil || count <= 0 {
		c.array(0)
		return
	}
	c.counted(func() (n int) {
		g.DeliveriesTo(of, from, to, func(id db.StreamID, d db.Delivery) bool {
			since := max(tx.Now()-d.Time, 0)
			if since < idle {
				return true
			}
			c.array(4)
			c.entryID(id)
			c.bulk(d.Consumer)
			c.int(since)
			c.int(d.Count)
			n++
			return int64(n) < count
		})
		return n
	})
}

func (c *conn) pendingSummary(g *db.Group) {
	c.array(4)
	c.int(g.Pending)
	if g.Pending == 0 {
		c.null()
		c.null()
		c.nullArray()
		return
	}
	first, last := g.PendingRange()
	c.entryID(first)
	c.entryID(last)
	c.counted(func() (n int) {
		for _, m := range g.Consumers() {
			if m.Pending > 0 {
				c.array(2)
				c.bulk(m.Name)
				c.text(strconv.FormatInt(m.Pending, 10))
				n++
			}
		}
		return n
	})
}

// claiming is what XCLAIM does with entries.
type claiming struct {
	idle        int64 // at least so many ms
	at          int64 // when they count as delivered
	count       int64 // deliveries, -1 for one more
	force, just bool
	last        db.StreamID
}

func (c *conn) claimArgs(tx *db.Tx, a [][]byte) (o claiming, ok bool) {
	o.at, o.count = tx.Now(), -1
	number := func(i int) (int64, bool) {
		n, ok := db.ParseInt(a[i+1])
		if !ok {
			c.fail("ERR Invalid " + string(bytes.ToUpper(a[i])) + " option argument for XCLAIM")
		}
		return n, ok
	}
	for i := 0; i < len(a); i++ {
		switch w := a[i]; {
		case is(w, "force"):
			o.force = true
		case is(w, "justid"):
			o.just = true
		case is(w, "idle") && i+1 < len(a):
			if o.at, ok = number(i); !ok {
				return o, false
			}
			o.at = tx.Now() - o.at
			i++
		case is(w, "time") && i+1 < len(a):
			if o.at, ok = number(i); !ok {
				return o, false
			}
			i++
		case is(w, "retrycount") && i+1 < len(a):
			if o.count, ok = number(i); !ok {
				return o, false
			}
			i++
		case is(w, "lastid") && i+1 < len(a):
			if o.last, ok = c.streamID(a[i+1]); !ok {
				return o, false
			}
			i++
		default:
			c.fail("ERR Unrecognized XCLAIM option '" + string(w) + "'")
			return o, false
		}
	}
	if o.at < 0 || o.at > tx.Now() {
		o.at = tx.Now()
	}
	return o, true
}

func (c *conn) xclaim(tx *db.Tx, a [][]byte) {
	s, g := c.group(tx, a[1], a[2])
	if g == nil {
		return
	}
	idle, ok := db.ParseInt(a[4])
	if !ok {
		c.fail("ERR Invalid min-idle-time argument for XCLAIM")
		return
	}
	i := 5
	var ids []db.StreamID
	for ; i < len(a); i++ {
		id, _, ok := parseID(a[i], 0)
		if !ok {
			break
		}
		ids = append(ids, id)
	}
	o, ok := c.claimArgs(tx, a[i:])
	if !ok {
		return
	}
	o.idle = max(idle, 0)
	if o.last.Compare(g.Last) > 0 {
		g.Last = o.last
		g.Save()
	}
	c.counted(func() (n int) {
		for _, id := range ids {
			if claimed, _ := c.claim(tx, s, g, a[3], id, o); claimed {
				n++
			}
		}
		return n
	})
}

// claim gives a pending entry to a consumer and answers with it. One that was deleted is
// not pending any more.
func (c *conn) claim(tx *db.Tx, s *db.Entries, g *db.Group, consumer []byte, id db.StreamID, o claiming) (claimed, gone bool) {
	d, pending := g.Delivery(id)
	if !pending && !o.force {
		return false, false
	}
	fields := s.Get(id)
	if fields == nil {
		return false, pending && g.Ack(id)
	}
	if pending && o.idle > 0 && tx.Now()-d.Time < o.idle {
		return false, false
	}
	switch {
	case o.count >= 0:
		d.Count = o.count
	case !pending:
		d.Count = 1
		if !o.just {
			d.Count++
		}
	case !o.just:
		d.Count++
	}
	seen(tx, g, consumer)
	g.Deliver(id, db.Delivery{Consumer: consumer, Time: o.at, Count: d.Count})
	if o.just {
		c.entryID(id)
	} else {
		c.entry(id, fields)
	}
	return true, false
}

func (c *conn) xautoclaim(tx *db.Tx, a [][]byte) {
	idle, ok := db.ParseInt(a[4])
	if !ok {
		c.fail("ERR Invalid min-idle-time argument for XAUTOCLAIM")
		return
	}
	from, ok := c.idEnd(a[5], false)
	if !ok {
		return
	}
	count, o := int64(100), claiming{idle: max(idle, 0), at: tx.Now(), count: -1}
	for i := 6; i < len(a); i++ {
		switch {
		case is(a[i], "count") && i+1 < len(a):
			i++
			if count, ok = db.ParseInt(a[i]); !ok || count <= 0 || count > math.MaxInt64/16 {
				c.fail("ERR COUNT must be > 0")
				return
			}
		case is(a[i], "justid"):
			o.just = true
		default:
			c.fail(msgSyntax)
			return
		}
	}
	s, g := c.group(tx, a[1], a[2])
	if g == nil {
		return
	}
	tries := count * 10
	var ids []db.StreamID // one more than are tried
	g.Deliveries(from, db.MaxStreamID(), func(id db.StreamID, _ db.Delivery) bool {
		tx.Hold(0)
		ids = append(ids, id)
		return int64(len(ids)) <= tries
	})
	var gone [][]byte
	used := 0
	at := c.end()
	c.counted(func() (n int) {
		for ; used < len(ids) && int64(used) < tries && count > 0; used++ {
			claimed, deleted := c.claim(tx, s, g, a[3], ids[used], o)
			if claimed {
				n++
			}
			if deleted {
				gone = append(gone, appendID(nil, ids[used]))
			}
			if claimed || deleted {
				count--
			}
		}
		return n
	})
	entries := c.takeOutput(at)
	c.array(3)
	if used < len(ids) {
		c.entryID(ids[used])
	} else {
		c.entryID(db.StreamID{})
	}
	c.putOutput(entries...)
	c.list(gone)
}

func (c *conn) xinfo(tx *db.Tx, a [][]byte) {
	sub := a[1]
	if is(sub, "help") {
		c.help("XINFO", "CONSUMERS <key> <groupname>", "    Show consumers of <groupname>.", "GROUPS <key>", "    Show the stream consumer groups.",
			"STREAM <key> [FULL [COUNT <count>]", "    Show information about the stream.")
		return
	}
	s, ok := c.stream(tx, a[2])
	if !ok {
		return
	}
	if s == nil {
		c.fail(msgNoKey)
		return
	}
	switch {
	case is(sub, "groups"):
		c.infoGroups(s)
	case is(sub, "consumers"):
		if _, g := c.groupOf(tx, a[2], a[3], false); g != nil {
			c.infoConsumers(tx, g)
		}
	case len(a) == 3:
		c.infoStream(s)
	default:
		count := int64(10)
		if !is(a[3], "full") || len(a) > 4 && (len(a) != 6 || !is(a[4], "count")) {
			c.subcommand(a)
			return
		}
		if len(a) == 6 {
			if count, ok = c.integer(a[5]); !ok {
				return
			}
			if count <= 0 {
				count = math.MaxInt64
			}
		}
		c.infoFull(s, count)
	}
}

func (c *conn) infoGroups(s *db.Entries) {
	groups := s.Groups()
	c.array(len(groups))
	for _, g := range groups {
		c.mapping(6)
		c.text("name")
		c.bulk(g.Name)
		c.text("consumers")
		c.int(g.ConsumerCount())
		c.text("pending")
		c.int(g.Pending)
		c.text("last-delivered-id")
		c.entryID(g.Last)
		c.entriesRead(s, g)
	}
}

func (c *conn) entriesRead(s *db.Entries, g *db.Group) {
	c.text("entries-read")
	if g.Read >= 0 {
		c.int(g.Read)
	} else {
		c.null()
	}
	c.text("lag")
	c.lag(s, g)
}

func (c *conn) infoConsumers(tx *db.Tx, g *db.Group) {
	list := g.Consumers()
	c.array(len(list))
	for _, m := range list {
		c.mapping(3)
		c.text("name")
		c.bulk(m.Name)
		c.text("pending")
		c.int(m.Pending)
		c.text("idle")
		c.int(max(tx.Now()-m.Seen, 0))
	}
}

// infoState answers with the first facts of XINFO STREAM. The nodes are those that Redis
// would have.
func (c *conn) infoState(s *db.Entries) {
	st := s.State()
	nodes := (s.Len() + 99) / 100
	c.text("length")
	c.int(s.Len())
	c.text("radix-tree-keys")
	c.int(nodes)
	c.text("radix-tree-nodes")
	c.int(nodes + 1)
	c.text("last-generated-id")
	c.entryID(st.Last)
	c.text("max-deleted-entry-id")
	c.entryID(st.Gone)
	c.text("entries-added")
	c.int(st.Added)
	c.text("recorded-first-entry-id")
	c.entryID(s.First())
}

func (c *conn) infoStream(s *db.Entries) {
	c.mapping(10)
	c.infoState(s)
	c.text("groups")
	c.int(s.GroupCount())
	for _, back := range []bool{false, true} {
		if back {
			c.text("last-entry")
		} else {
			c.text("first-entry")
		}
		if s.Len() == 0 {
			c.null()
			continue
		}
		s.Each(db.StreamID{}, db.MaxStreamID(), back, func(id db.StreamID, fields [][]byte) bool {
			c.entry(id, fields)
			return false
		})
	}
}

func (c *conn) infoFull(s *db.Entries, count int64) {
	c.mapping(9)
	c.infoState(s)
	c.text("entries")
	c.entries(s, db.StreamID{}, db.MaxStreamID(), false, count)
	c.text("groups")
	groups := s.Groups()
	c.array(len(groups))
	for _, g := range groups {
		c.mapping(7)
		c.text("name")
		c.bulk(g.Name)
		c.text("last-delivered-id")
		c.entryID(g.Last)
		c.entriesRead(s, g)
		c.text("pel-count")
		c.int(g.Pending)
		c.text("pending")
		c.infoPending(g, nil, count)
		c.text("consumers")
		list := g.Consumers()
		c.array(len(list))
		for _, m := range list {
			c.mapping(4)
			c.text("name")
			c.bulk(m.Name)
			c.text("seen-time")
			c.int(m.Seen)
			c.text("pel-count")
			c.int(m.Pending)
			c.text("pending")
			c.infoPending(g, m, count)
		}
	}
}

// infoPending answers with what is pending in a group, or of one of its consumers.
func (c *conn) infoPending(g *db.Group, of *db.Consumer, count int64) {
	c.counted(func() (n int) {
		g.DeliveriesTo(of, db.StreamID{}, db.MaxStreamID(), func(id db.StreamID, d db.Delivery) bool {
			if of == nil {
				c.array(4)
				c.entryID(id)
				c.bulk(d.Consumer)
			} else {
				c.array(3)
				c.entryID(id)
			}
			c.int(d.Time)
			c.int(d.Count)
			n++
			return int64(n) < count
		})
		return n
	})
}
