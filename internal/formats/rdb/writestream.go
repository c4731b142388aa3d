package rdb

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"
)

// StreamValue is a stream to be written. Its sequences are run several times, and must yield the
// same each time.
type StreamValue struct {
	Last, Deleted ID
	Added         int64
	Entries       iter.Seq2[ID, [][]byte] // Entries yields names and values in ID order.
	Groups        []GroupValue
}

// GroupValue is a consumer group.
type GroupValue struct {
	Name      []byte
	Last      ID
	Read      int64 // Read counts the entries read, or is -1 if unknown.
	Consumers []ConsumerValue
	Pending   iter.Seq[Delivery] // Pending yields deliveries in ID order.
}

// ConsumerValue is a member of a group.
type ConsumerValue struct {
	Name    []byte
	Seen    int64
	Pending int64 // Pending counts this consumer's pending entries.
}

// Delivery is a pending entry.
type Delivery struct {
	ID          ID
	Consumer    []byte
	Time, Count int64
}

const (
	// A node is full with this many entries or bytes, as with Redis's default settings.
	nodeEntries = 100
	nodeBytes   = 4096
	// gatheredIDs is how many pending ids are sorted by consumer in one pass over a group.
	gatheredIDs = 64 << 10
)

// Stream writes the value of a stream.
func (w *Writer) Stream(s StreamValue) {
	var seen extent
	var nodes int64
	var fill nodeFill
	for id, fields := range s.Entries {
		seen.length++
		if seen.length == 1 {
			seen.first = id
		}
		if fill.add(fields) {
			nodes++
		}
	}
	w.Count(nodes)
	w.nodes(s.Entries)
	w.Count(seen.length)
	w.id(s.Last)
	w.id(seen.first)
	w.id(s.Deleted)
	w.Count(s.Added)
	w.Count(int64(len(s.Groups)))
	for _, g := range s.Groups {
		w.group(g)
	}
}

// nodeFill decides where nodes begin.
type nodeFill struct{ entries, bytes int }

// add counts an entry and reports whether it begins a node.
func (f *nodeFill) add(fields [][]byte) bool {
	if f.entries == nodeEntries || f.bytes >= nodeBytes {
		*f = nodeFill{}
	}
	f.entries++
	for _, p := range fields {
		f.bytes += len(p) + 2
	}
	return f.entries == 1
}

func (w *Writer) nodes(entries iter.Seq2[ID, [][]byte]) {
	var fill nodeFill
	var n node
	for id, fields := range entries {
		if fill.add(fields) {
			w.node(&n)
			n = node{base: id, body: listpackBody{bytes: reuse(n.body.bytes)}}
		}
		n.add(id, fields)
		if w.err != nil {
			return
		}
	}
	w.node(&n)
}

// node is a node of a stream that is being built.
type node struct {
	base    ID
	names   [][]byte // names holds the field names of the first entry.
	entries int64
	body    listpackBody
}

func (n *node) add(id ID, fields [][]byte) {
	count := len(fields) / 2
	n.entries++
	if n.entries == 1 {
		for i := range count {
			n.names = append(n.names, bytes.Clone(fields[2*i]))
		}
	}
	same := count == len(n.names)
	for i := 0; same && i < count; i++ {
		same = bytes.Equal(n.names[i], fields[2*i])
	}
	b, before := &n.body, n.body.count
	if same {
		b.integer(entrySameFields)
	} else {
		b.integer(0)
	}
	b.integer(int64(id.Ms - n.base.Ms))
	b.integer(int64(id.Seq - n.base.Seq))
	if !same {
		b.integer(int64(count))
	}
	for i, p := range fields {
		if !same || i%2 == 1 {
			b.string(p)
		}
	}
	b.integer(int64(b.count - before))
}

func (w *Writer) node(n *node) {
	if n.entries == 0 {
		return
	}
	var head listpackBody
	head.integer(n.entries)
	head.integer(0)
	head.integer(int64(len(n.names)))
	for _, name := range n.names {
		head.string(name)
	}
	head.integer(0)
	w.Count(rawIDSize)
	w.rawID(n.base)
	const frame = 4 + 2 + 1
	size := frame + len(head.bytes) + len(n.body.bytes)
	w.Count(int64(size))
	w.buf = binary.LittleEndian.AppendUint32(w.buf, uint32(size))
	w.buf = binary.LittleEndian.AppendUint16(w.buf, uint16(min(head.count+n.body.count, manyEntries)))
	w.Raw(head.bytes)
	w.Raw(n.body.bytes)
	w.buf = append(w.buf, packedEnd)
}

// listpackBody is the entries of a listpack.
type listpackBody struct {
	bytes []byte
	count int
}

func (b *listpackBody) integer(n int64) {
	from := len(b.bytes)
	switch {
	case n >= 0 && n < 1<<7:
		b.bytes = append(b.bytes, byte(n))
	case n >= -1<<12 && n < 1<<12:
		b.bytes = append(b.bytes, 0xc0|byte(n>>8)&0x1f, byte(n))
	case n == int64(int32(n)):
		b.bytes = binary.LittleEndian.AppendUint32(append(b.bytes, 0xf3), uint32(n))
	default:
		b.bytes = binary.LittleEndian.AppendUint64(append(b.bytes, 0xf4), uint64(n))
	}
	b.finish(from)
}

func (b *listpackBody) string(p []byte) {
	from := len(b.bytes)
	switch n := len(p); {
	case n < 1<<6:
		b.bytes = append(b.bytes, 0x80|byte(n))
	case n < 1<<12:
		b.bytes = append(b.bytes, 0xe0|byte(n>>8), byte(n))
	default:
		b.bytes = binary.LittleEndian.AppendUint32(append(b.bytes, 0xf0), uint32(n))
	}
	b.bytes = append(b.bytes, p...)
	b.finish(from)
}

// finish ends the entry that begins at from with its length, which is read backwards.
func (b *listpackBody) finish(from int) {
	n := len(b.bytes) - from
	groups := backwardLength(n)
	b.bytes = append(b.bytes, byte(n>>(7*(groups-1))))
	for i := groups - 2; i >= 0; i-- {
		b.bytes = append(b.bytes, byte(n>>(7*i))|0x80)
	}
	b.count++
}

func (w *Writer) id(id ID) {
	w.length(id.Ms)
	w.length(id.Seq)
}

func (w *Writer) rawID(id ID) {
	var p [rawIDSize]byte
	binary.BigEndian.PutUint64(p[:], id.Ms)
	binary.BigEndian.PutUint64(p[8:], id.Seq)
	w.Raw(p[:])
}

func (w *Writer) group(g GroupValue) {
	w.String(g.Name)
	w.id(g.Last)
	w.Count(g.Read)
	var pending int64
	for _, c := range g.Consumers {
		pending += c.Pending
	}
	w.Count(pending)
	for d := range g.Pending {
		w.rawID(d.ID)
		w.time(d.Time)
		w.Count(d.Count)
	}
	w.Count(int64(len(g.Consumers)))
	for rest := g.Consumers; len(rest) > 0 && w.err == nil; {
		n := 1
		for gathered := int64(0); n < len(rest) && gathered+rest[n].Pending <= gatheredIDs; n++ {
			gathered += rest[n].Pending
		}
		w.consumers(rest[:n], g.Pending)
		rest = rest[n:]
	}
}

// consumers writes consumers with their ids in one pass over the pending entries. The ids of the
// first pass straight through, and those of the others wait in memory.
func (w *Writer) consumers(list []ConsumerValue, pending iter.Seq[Delivery]) {
	head := func(c ConsumerValue) {
		w.String(c.Name)
		w.time(c.Seen)
		w.Count(c.Pending)
	}
	waiting := make(map[string]*[]ID, len(list))
	for _, c := range list[1:] {
		waiting[string(c.Name)] = new([]ID)
	}
	head(list[0])
	if slices.ContainsFunc(list, func(c ConsumerValue) bool { return c.Pending > 0 }) {
		for d := range pending {
			if bytes.Equal(d.Consumer, list[0].Name) {
				w.rawID(d.ID)
			} else if ids := waiting[string(d.Consumer)]; ids != nil {
				*ids = append(*ids, d.ID)
			}
		}
	}
	for _, c := range list[1:] {
		head(c)
		for _, id := range *waiting[string(c.Name)] {
			w.rawID(id)
		}
	}
}
