package db

import (
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The records of a database, in the order of their keys. Numbers in keys are
// big-endian, so that they sort; checksums are Pebble's, one for each block.
//
//	key                          value
//	C                            counters: varints of the last sequence number, of the time
//	                             of the batch (ms), and of the keys of each kind
//	E id:8 field                 of a hash: the value
//	E times:8 field              when that field expires:8 (ms); times is the hash's id + 2^63
//	E id:8 place:8               of a list: the value; places are consecutive
//	E id:8 place:8               of a long string: up to 16 KiB from that multiple of 16 KiB on;
//	                             what no piece has is zeros
//	E id:8 member                of a set: nothing; of a sorted set: the score:8
//	E id:8 0 ms:8 seq:8          of a stream: names and values, each behind its length
//	E id:8 1 name                of a stream: a group: its id, the last delivered ms and seq, how many
//	                             entries it has read, how many are pending
//	E group:8 0 ms:8 seq:8       a pending entry: time and number of deliveries, consumer
//	E group:8 1 name             a consumer: when it was seen, how many entries are pending
//	F                            "ATOLDB" version:1 keyspace:1 (0 unified, 1 split); the version is
//	                             6 when a row ever was packed, else 5 after a field's expiry, else 4
//	                             after a long string, else 3 after a library of functions, else 2
//	                             after a stream, else 1
//	G id:8                       kind:1 count: a dropped collection whose elements are still there
//	K space:1 name               the row; space is 0, in a split database the kind
//	L name                       the text of a library of functions
//	N 0 id                       time:8 (ms) done:1: whether a unit with this id was done (Note)
//	N 1 time:8 id                nothing: the same by time
//	S id:8 score:8 member        of a sorted set: nothing
//	S times:8 time:8 field       nothing: the expiring fields of a hash by time
//	X time:8 space:1 name        a key that expires then (ms since 1970)
//	Y due:8 space:1 name         a hash with expiring fields
//
//	row = kind:1 [time:8] sequence rest
//	      The kind has 0x80 added when the key expires, and then the time follows. The
//	      sequence number is that of the last change of the key or an element.
//	rest = value                 of a string
//	rest = type:1 id bytes       of a long string, one above 64 KiB; the type has 0x80 added
//	rest = id count [place]      of a collection; the place of a list's first element
//	rest = id count timed due    of a hash with so many expiring fields, none before the time due;
//	                             the kind has 0x40 added
//	rest = id count element…     of a packed hash or set, which has no records E; the kind has 0x20
//	                             added; an element is its name and its value (of a set: nothing),
//	                             each behind its length, in the order of names
//	rest = id count state        of a stream: ms and seq of its last id, and of the highest deleted,
//	                             entries ever added, groups
//	value = type:1 text          types: 0 bytes, 1 text, 2 int, 3 float, 4 bool, 5 time, 6 object
//
// Example: SET a 1 as the seventh change is K 00 61 → 01 07 00 31.
const (
	prefixCounters = 'C'
	prefixElement  = 'E'
	prefixFormat   = 'F'
	prefixGarbage  = 'G'
	prefixRow      = 'K'
	prefixLibrary  = 'L'
	prefixNoted    = 'N'
	prefixScore    = 'S'
	prefixExpiry   = 'X'

	prefixFieldsDue = 'Y'

	formatMagic   = "ATOLDB"
	formatVersion = 1
	formatStreams = 2 // the same with streams
	// formatLibraries is the same with libraries of functions, and maybe streams.
	formatLibraries = 3
	formatLong      = 4    // and with long strings
	expires         = 0x80 // in the kind of a row
	inPieces        = 0x80 // in the type of a string

	formatFieldTimes = 5       // and with hash fields that expire
	fieldsExpire     = 0x40    // in the kind of a row
	timesOfHash      = 1 << 63 // in the id of a collection

	formatPacked = 6    // and with packed hashes and sets
	isPacked     = 0x20 // in the kind of a row
)

// Kind is the type of what a key holds.
type Kind byte

// The kinds.
const (
	None Kind = iota
	String
	List
	Hash
	Set
	ZSet
	Stream
	kinds
)

// String returns the name that Redis's TYPE has for it.
func (k Kind) String() string {
	return [...]string{"none", "string", "list", "hash", "set", "zset", "stream"}[k]
}

// row is what a key holds.
type row struct {
	kind   Kind
	expire int64  // ms since 1970; 0 never
	seq    uint64 // of the last change
	val    Value  // of a string; of a long one only the tag
	id     uint64 // of a collection or long string
	count  int64  // its elements, or bytes
	head   int64  // the place of a list's first element
	stream *StreamState
	times  fieldTimes // of a hash
	packed packed     // of a small hash or set

	dueIndexed int64 // as indexed, for times.due and the record Y

	indexed int64 // the expiry that has a record X in Pebble, or will with the next batch
	whole   bool  // a transaction looked at more than single elements
}

// bytes returns the size of the row's contents.
func (r *row) bytes() int { return len(r.val) + len(r.packed) }

// append encodes the row.
func (r *row) append(b []byte) []byte {
	kind := byte(r.kind)
	if r.times.count > 0 {
		kind |= fieldsExpire
	}
	if r.packed != nil {
		kind |= isPacked
	}
	if r.expire != 0 {
		b = append(b, kind|expires)
		b = binary.BigEndian.AppendUint64(b, uint64(r.expire))
	} else {
		b = append(b, kind)
	}
	b = binary.AppendUvarint(b, r.seq)
	if r.long() {
		b = append(b, r.val[0]|inPieces)
	} else if r.kind == String {
		return append(b, r.val...)
	}
	b = binary.AppendUvarint(b, r.id)
	b = binary.AppendVarint(b, r.count)
	if r.kind == List {
		b = binary.AppendVarint(b, r.head)
	}
	if r.times.count > 0 {
		b = binary.AppendVarint(binary.AppendVarint(b, r.times.count), r.times.due)
	}
	if s := r.stream; s != nil {
		for _, u := range []uint64{s.Last.Ms, s.Last.Seq, s.Gone.Ms, s.Gone.Seq} {
			b = binary.AppendUvarint(b, u)
		}
		b = binary.AppendVarint(binary.AppendVarint(b, s.Added), s.groups)
	}
	return append(b, r.packed...)
}

// decodeRow decodes a row; it keeps nothing of b.
func decodeRow(b []byte) (*row, error) {
	r := &row{}
	if err := r.decode(b, true); err != nil {
		return nil, err
	}
	return r, nil
}

// decode fills an empty row; without whole, the value of a string stays away.
func (r *row) decode(b []byte, whole bool) error {
	if len(b) == 0 {
		return fmt.Errorf("empty row: %w", atoll.ErrCorrupt)
	}
	r.kind = kindOf(b)
	timed, timedFields, inRow := b[0]&expires != 0, b[0]&fieldsExpire != 0, b[0]&isPacked != 0
	b = b[1:]
	if r.kind == None || r.kind >= kinds || timedFields && r.kind != Hash || inRow && (timedFields || r.kind != Hash && r.kind != Set) {
		return fmt.Errorf("row of kind %d: %w", r.kind, atoll.ErrCorrupt)
	}
	if timed {
		if len(b) < 8 {
			return fmt.Errorf("row cut short: %w", atoll.ErrCorrupt)
		}
		r.expire = int64(binary.BigEndian.Uint64(b))
		b = b[8:]
	}
	c := cutter{b: b}
	r.seq = c.uvarint()
	if r.kind == String && len(c.b) > 0 && c.b[0]&inPieces != 0 {
		r.val, c.b = Value{c.b[0] &^ inPieces}, c.b[1:]
		r.id, r.count = c.uvarint(), c.varint()
		if c.bad || len(c.b) != 0 || r.id == 0 || r.count <= 0 || r.val.Tag() > Object {
			return fmt.Errorf("long string of %d bytes: %w", r.count, atoll.ErrCorrupt)
		}
	} else if r.kind == String {
		if c.bad || len(c.b) == 0 || Tag(c.b[0]) > Object {
			return fmt.Errorf("string without a value: %w", atoll.ErrCorrupt)
		}
		if whole {
			r.val = append(make(Value, 0, len(c.b)), c.b...)
		}
	} else {
		r.id, r.count = c.uvarint(), c.varint()
		if r.kind == List {
			r.head = c.varint()
		}
		if timedFields {
			t := fieldTimes{count: c.varint(), due: c.varint()}
			r.times, r.dueIndexed = t, t.due
			c.bad = c.bad || t.count <= 0 || t.count > r.count || t.due <= 0 || t.due > MaxFieldExpiry
		}
		if r.kind == Stream {
			r.stream = &StreamState{Last: StreamID{c.uvarint(), c.uvarint()}, Gone: StreamID{c.uvarint(), c.uvarint()}, Added: c.varint(), groups: c.varint()}
		}
		if inRow {
			if err := packed(c.b).check(r.count); err != nil {
				return err
			}
			r.packed, c.b = append(make(packed, 0, len(c.b)), c.b...), nil
		}
		if c.bad || len(c.b) != 0 || r.count < 0 || r.count == 0 && r.kind != Stream {
			return fmt.Errorf("%v of %d elements: %w", r.kind, r.count, atoll.ErrCorrupt)
		}
	}
	r.indexed = r.expire
	return nil
}

// counters are the facts about a whole database that are asked for often.
type counters struct {
	seq  uint64 // the last sequence number given out
	time int64  // ms, when they were written
	keys [kinds]int64

	format byte // the version in the record F
}

func (c *counters) append(b []byte) []byte {
	b = binary.AppendUvarint(b, c.seq)
	b = binary.AppendVarint(b, c.time)
	for _, n := range c.keys[1:] {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func decodeCounters(b []byte) (c counters, err error) {
	cut := cutter{b: b}
	c.seq, c.time = cut.uvarint(), cut.varint()
	for i := range c.keys[1:] {
		if Kind(1+i) == Stream && len(cut.b) == 0 {
			break // of a program that did not know the later kinds
		}
		c.keys[1+i] = cut.varint()
	}
	if cut.bad {
		return c, fmt.Errorf("counters: %w", atoll.ErrCorrupt)
	}
	return c, nil
}

// cutter takes numbers off a slice and remembers whether one was missing.
type cutter struct {
	b   []byte
	bad bool
}

func (c *cutter) uvarint() uint64 {
	u, n := binary.Uvarint(c.b)
	if n <= 0 {
		c.bad, c.b = true, nil
		return 0
	}
	c.b = c.b[n:]
	return u
}

func (c *cutter) varint() int64 {
	i, n := binary.Varint(c.b)
	if n <= 0 {
		c.bad, c.b = true, nil
		return 0
	}
	c.b = c.b[n:]
	return i
}

// collection returns the beginning of the keys of a collection's elements.
func collection(b []byte, prefix byte, id uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, prefix), id)
}

// collectionOf returns the id of the collection that a storage key belongs to, or 0.
func collectionOf(key []byte) uint64 {
	if len(groupOf(key)) != collectionPrefix {
		return 0
	}
	return binary.BigEndian.Uint64(key[1:])
}

// after returns the first key that does not begin with p, which must not be all
// 0xff.
func after(p []byte) []byte {
	end := append([]byte(nil), p...)
	for i := len(end) - 1; ; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
}
