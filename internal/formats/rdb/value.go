package rdb

import (
	"fmt"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// These type bytes identify the encodings of values. The comments give the layouts.
const (
	typeString          = 0  // string
	typeList            = 1  // count string…
	typeSet             = 2  // count string…
	typeSortedSetText   = 3  // count (string length:1 digits)…
	typeHash            = 4  // count (string string)…
	typeSortedSet       = 5  // count (string double:8)…
	typeEarlyModule     = 6  // id:length …
	typeModule          = 7  // id:length …
	typeHashZipmap      = 9  // zipmap
	typeListZiplist     = 10 // ziplist
	typeSetIntset       = 11 // intset
	typeSortedZiplist   = 12 // ziplist of member, score
	typeHashZiplist     = 13 // ziplist of name, value
	typeListZiplists    = 14 // count ziplist…
	typeStream          = 15 // see stream.go
	typeHashListpack    = 16 // listpack of name, value
	typeSortedListpack  = 17 // listpack of member, score
	typeListListpacks   = 18 // count (1 string | 2 listpack)…
	typeStream2         = 19
	typeSetListpack     = 20 // listpack
	typeStream3         = 21
	typeValkeyTimedHash = 22 // count (string string expiry:8)…, -1 for no expiry
	typeEarlyTimedHash  = 22 // Redis 7.4 RCs wrote count (expiry:length string string)…, 0 for none
	typeEarlyTimedPack  = 23 // Redis 7.4 RCs wrote a listpack of name, value, expiry or 0
	typeTimedHash       = 24 // earliest:8 count (expiry-earliest+1:length string string)…, 0 for none
	typeTimedListpack   = 25 // earliest:8 listpack of name, value, expiry or 0
	typeStream4         = 26
	typeStream5         = 27
	typeFirstTemplate   = 29 // Redis 8.10 has four encodings of hashes that share their field names.
	typeLastTemplate    = 32
)

const msgTemplates = "hash templates, which Atoll cannot read; copy such hashes with HGETALL and HSET"

// These are the node kinds of typeListListpacks.
const (
	nodePlain  = 1
	nodePacked = 2
)

// typeOf returns the type that an encoding stands for, 0 if it is unknown. Redis and Valkey
// number their encodings differently from 22 on.
func (r *Reader) typeOf(encoding byte) Type {
	early := encoding == typeEarlyTimedHash || encoding == typeEarlyTimedPack
	unknownToValkey := r.version == valkeyVersion && encoding > typeValkeyTimedHash
	if unknownToValkey || r.version < timedVersion && early {
		return 0
	}
	switch encoding {
	case typeString:
		return String
	case typeList, typeListZiplist, typeListZiplists, typeListListpacks:
		return List
	case typeSet, typeSetIntset, typeSetListpack:
		return Set
	case typeSortedSetText, typeSortedSet, typeSortedZiplist, typeSortedListpack:
		return SortedSet
	case typeHash, typeHashZipmap, typeHashZiplist, typeHashListpack, typeValkeyTimedHash, typeEarlyTimedPack, typeTimedHash, typeTimedListpack:
		return Hash
	case typeStream, typeStream2, typeStream3, typeStream4, typeStream5:
		return Stream
	}
	return 0
}

// object reads the value of the key r.key.
func (r *Reader) object(encoding byte, expiry int64) {
	typ := r.typeOf(encoding)
	if encoding == typeModule || encoding == typeEarlyModule {
		r.unsupported("a value of the module type %s", moduleName(r.length()))
	} else if r.version != valkeyVersion && encoding >= typeFirstTemplate && encoding <= typeLastTemplate {
		r.unsupported(msgTemplates)
	} else if typ == 0 {
		r.unsupported("a value of the unknown type %d", encoding)
	}
	timed := typ == Hash && encoding >= typeValkeyTimedHash
	r.emit(Item{Kind: Key, Type: typ, TimedFields: timed, Name: r.key, Time: expiry})
	switch typ {
	case String:
		r.stringValue()
	case List:
		r.list(encoding)
	case Set:
		r.set(encoding)
	case SortedSet:
		r.sortedSet(encoding)
	case Hash:
		r.hash(encoding)
	case Stream:
		r.stream(encoding)
	}
	r.emit(Item{Kind: EndKey})
}

// repeat reads a count, and calls fn that many times or until an error.
func (r *Reader) repeat(fn func()) {
	for n := r.count(); n > 0 && r.err == nil; n-- {
		fn()
	}
}

func (r *Reader) stringValue() {
	t := r.open()
	if t.left > MaxString {
		r.fail(fmt.Errorf("a string announces %d bytes, and the limit is %s: %w", t.left, atoll.FormatSize(MaxString), atoll.ErrTooLarge))
	}
	for at := int64(0); r.err == nil; at += PartSize {
		r.value = t.appendTo(reuse(r.value), min(t.left, PartSize))
		r.emit(Item{Kind: StringPart, Value: r.value, Number: at})
		if t.left == 0 {
			return
		}
	}
}

func (r *Reader) list(encoding byte) {
	plain := func() {
		r.value = r.string(r.value)
		r.emit(Item{Kind: Element, Value: r.value})
	}
	node := func(format container) {
		for p := r.unpack(format); p.more(); {
			r.value = p.next(reuse(r.value))
			r.emit(Item{Kind: Element, Value: r.value})
		}
	}
	switch encoding {
	case typeList:
		r.repeat(plain)
	case typeListZiplist:
		node(ziplist)
	case typeListZiplists:
		r.repeat(func() { node(ziplist) })
	default:
		r.repeat(func() {
			switch kind := r.length(); kind {
			case nodePlain:
				plain()
			case nodePacked:
				node(listpack)
			default:
				r.damaged("a list node of kind %d", kind)
			}
		})
	}
}

// containerOf returns the container of an encoding that stores its value in one container.
func containerOf(encoding byte) container {
	switch encoding {
	case typeHashZipmap:
		return zipmap
	case typeSetIntset:
		return intset
	case typeSortedZiplist, typeHashZiplist:
		return ziplist
	}
	return listpack
}

func (r *Reader) set(encoding byte) {
	if encoding == typeSet {
		r.repeat(func() {
			r.name = r.string(r.name)
			r.emit(Item{Kind: Member, Name: r.name})
		})
		return
	}
	for p := r.unpack(containerOf(encoding)); p.more(); {
		r.name = p.next(reuse(r.name))
		r.emit(Item{Kind: Member, Name: r.name})
	}
}

func (r *Reader) sortedSet(encoding byte) {
	member := func(score float64) {
		if math.IsNaN(score) {
			r.damaged("the score of %.40q is not a number", r.name)
		}
		r.emit(Item{Kind: Member, Name: r.name, Score: score})
	}
	switch encoding {
	case typeSortedSet:
		r.repeat(func() {
			r.name = r.string(r.name)
			member(math.Float64frombits(r.file.uint64()))
		})
	case typeSortedSetText:
		r.repeat(func() {
			r.name = r.string(r.name)
			member(r.textScore())
		})
	default:
		for p := r.unpack(containerOf(encoding)); p.more(); {
			r.name = p.next(reuse(r.name))
			r.value = p.next(reuse(r.value))
			member(parseScore(r.value))
		}
	}
}

func (r *Reader) textScore() float64 {
	switch n := r.file.byte(); n {
	case 253:
		return math.NaN()
	case 254:
		return math.Inf(1)
	case 255:
		return math.Inf(-1)
	default:
		return parseScore(r.file.take(int(n)))
	}
}

// parseScore parses a score, and returns NaN if it is not a number.
func parseScore(digits []byte) float64 {
	score, err := strconv.ParseFloat(string(digits), 64)
	if err != nil {
		return math.NaN()
	}
	return score
}

func (r *Reader) hash(encoding byte) {
	earliest, valkey := int64(1), encoding == typeValkeyTimedHash && r.version == valkeyVersion
	if encoding == typeTimedHash || encoding == typeTimedListpack {
		earliest = int64(r.file.uint64())
	}
	if encoding == typeHash || encoding == typeTimedHash || encoding == typeValkeyTimedHash {
		r.repeat(func() {
			var expiry int64
			if encoding != typeHash && !valkey {
				expiry = r.count()
				if expiry != 0 {
					expiry = max(expiry+earliest-1, 1)
				}
			}
			r.name = r.string(r.name)
			r.value = r.string(r.value)
			if valkey {
				expiry = max(int64(r.file.uint64()), 0)
			}
			r.emit(Item{Kind: Field, Name: r.name, Value: r.value, Time: expiry})
		})
		return
	}
	for p := r.unpack(containerOf(encoding)); p.more(); {
		var expiry int64
		r.name = p.next(reuse(r.name))
		r.value = p.next(reuse(r.value))
		if encoding == typeTimedListpack || encoding == typeEarlyTimedPack {
			expiry = p.integer()
		}
		r.emit(Item{Kind: Field, Name: r.name, Value: r.value, Time: expiry})
	}
}
