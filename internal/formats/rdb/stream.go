package rdb

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"math"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A stream. Brackets have what came with a later encoding, by its number.
//
//	stream   = count node… length last:id [2: first:id deleted:id added] count group… [4: idempotence]
//	node     = base:string(raw-id) listpack
//	listpack = live deleted count name… 0 entry…
//	entry    = flags ms-base seq-base (value… | count (name value)…) entries-before
//	group    = name last:id [2: read] count (raw-id time:8 deliveries)… count consumer… [5: count raw-id…]
//	consumer = name seen:8 [3: active:8] count raw-id…
//	idempotence = duration size count (producer count (name id)…)… added duplicates
//
// An id is two lengths, and a raw id 16 bytes.
const (
	entryDeleted    = 1
	entrySameFields = 2 // The entry uses the field names at the start of its node.
	rawIDSize       = 16
)

// fieldList gathers byte strings in one buffer.
type fieldList struct {
	bytes []byte
	ends  []int
	list  [][]byte
}

func (f *fieldList) reset() {
	clear(f.list)
	f.bytes, f.ends, f.list = reuse(f.bytes), f.ends[:0], f.list[:0]
}

// add takes f.bytes with one more string appended.
func (f *fieldList) add(bytes []byte) { f.bytes, f.ends = bytes, append(f.ends, len(bytes)) }

// all returns the strings, once after each reset.
func (f *fieldList) all() [][]byte {
	from := 0
	for _, end := range f.ends {
		f.list, from = append(f.list, f.bytes[from:end:end]), end
	}
	return f.list
}

func (r *Reader) id() ID { return ID{r.length(), r.length()} }

func rawID(p []byte) ID { return ID{binary.BigEndian.Uint64(p), binary.BigEndian.Uint64(p[8:])} }

// extent summarizes the stream entries seen so far.
type extent struct {
	first, last ID
	length      int64
}

func (r *Reader) stream(encoding byte) {
	var seen extent
	r.repeat(func() { r.streamNode(&seen) })
	length := r.count()
	state := Item{Kind: StreamState, ID: r.id(), Number: length}
	if encoding >= typeStream2 {
		r.id() // Skip the first ID, which is known from the entries.
		state.Deleted, state.Number = r.id(), r.count()
	}
	if length != seen.length || state.ID.compare(seen.last) < 0 {
		r.damaged("a stream has %d entries up to %v, but announces %d up to %v", seen.length, seen.last, length, state.ID)
	}
	r.emit(state)
	r.repeat(func() {
		r.name = r.string(r.name)
		group := Item{Kind: Group, Name: r.name, ID: r.id()}
		if encoding >= typeStream2 {
			group.Number = max(int64(r.length()), -1)
		} else {
			group.Number = entriesRead(group.ID, state.ID, seen)
		}
		r.emit(group)
		r.deliveries(encoding)
		r.emit(Item{Kind: EndGroup})
	})
	if encoding >= typeStream4 {
		r.idempotence()
	}
}

// entriesRead infers how many entries a group has read in a stream of the first encoding, which does not count them;
// -1 if the ids do not show it.
func entriesRead(delivered, last ID, seen extent) int64 {
	switch {
	case seen.length == 0 || delivered.compare(seen.first) < 0:
		return 0
	case delivered == last:
		return seen.length
	case delivered == seen.first:
		return 1
	}
	return -1
}

func (r *Reader) streamNode(seen *extent) {
	r.name = r.string(r.name)
	if len(r.name) != rawIDSize {
		r.damaged("a stream node has an id of %d bytes", len(r.name))
		return
	}
	base, p := rawID(r.name), r.unpack(listpack)
	p.integer() // Skip the live and deleted counts; the stream's length is checked instead.
	p.integer()
	r.shared.reset()
	for n := r.fieldCount(p); n > 0 && r.err == nil; n-- {
		r.shared.add(p.next(r.shared.bytes))
	}
	names := r.shared.all()
	p.integer()
	for p.more() {
		flags := p.integer()
		id := ID{base.Ms + uint64(p.integer()), base.Seq + uint64(p.integer())}
		fields := r.entryFields(p, flags, names)
		p.integer()
		if flags&entryDeleted != 0 {
			continue
		}
		if id.compare(seen.last) <= 0 || len(fields) == 0 {
			r.damaged("stream entry %v is empty or out of order", id)
		}
		seen.last, seen.length = id, seen.length+1
		if seen.length == 1 {
			seen.first = id
		}
		r.emit(Item{Kind: Entry, ID: id, Fields: fields})
	}
}

func (r *Reader) entryFields(p *packed, flags int64, names [][]byte) [][]byte {
	f := &r.fields
	f.reset()
	if flags&entrySameFields == 0 {
		for n := 2 * r.fieldCount(p); n > 0 && r.err == nil; n-- {
			f.add(p.next(f.bytes))
		}
		return f.all()
	}
	for _, name := range names {
		if flags&entryDeleted != 0 { // Copying names for deleted entries would let small input cause much work.
			name = nil
		}
		if !r.fits(f.bytes, uint64(len(name))) {
			break
		}
		f.add(append(r.grow(f.bytes, len(name)), name...))
		f.add(p.next(f.bytes))
	}
	return f.all()
}

func (r *Reader) fieldCount(p *packed) int64 {
	n := p.integer()
	if n < 0 || n > maxFields/2 {
		r.fail(fmt.Errorf("a stream entry announces %d fields, and the limit is %d: %w", n, maxFields/2, atoll.ErrTooLarge))
		return 0
	}
	return n
}

// deliveries reads the pending entries and the consumers of a group. Each pending entry must
// come once more, with its owner; a sum of hashes checks that in constant memory.
func (r *Reader) deliveries(encoding byte) {
	var balance uint64
	var last ID
	seed, first := maphash.MakeSeed(), true
	r.repeat(func() {
		id := rawID(r.file.take(rawIDSize))
		if !first && id.compare(last) <= 0 {
			r.damaged("pending entry %v is out of order", id)
		}
		balance += maphash.Comparable(seed, id)
		last, first = id, false
		r.emit(Item{Kind: Pending, ID: id, Time: int64(r.file.uint64()), Number: int64(min(r.length(), math.MaxInt64))})
	})
	again := func() ID {
		id := rawID(r.file.take(rawIDSize))
		balance -= maphash.Comparable(seed, id)
		return id
	}
	r.repeat(func() {
		r.name = r.string(r.name)
		r.emit(Item{Kind: Consumer, Name: r.name, Time: int64(r.file.uint64())})
		if encoding >= typeStream3 {
			r.file.uint64()
		}
		r.repeat(func() { r.emit(Item{Kind: Owned, ID: again(), Name: r.name}) })
	})
	if encoding >= typeStream5 {
		r.repeat(func() { again() })
	}
	if balance != 0 {
		r.damaged("the pending entries of a group are not those of its consumers")
	}
}

func (r *Reader) idempotence() {
	r.length()
	r.length()
	var ids int64
	r.repeat(func() {
		r.skipString()
		r.repeat(func() {
			r.skipString()
			r.id()
			ids++
		})
	})
	r.length()
	r.length()
	if ids > 0 {
		r.emit(Item{Kind: Idempotence, Number: ids})
	}
}

// String returns the id as Redis writes it.
func (i ID) String() string { return fmt.Sprintf("%d-%d", i.Ms, i.Seq) }
