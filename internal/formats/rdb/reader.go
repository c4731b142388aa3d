package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"unicode"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	redisMagic  = "REDIS"
	valkeyMagic = "VALKEY"
	headerSize  = 9

	firstWithChecksum = 5
	newestRedis       = 15
	valkeyVersion     = 80

	payloadTrailer = 10
)

// These opcodes begin the records that are not keys.
const (
	opHashTemplate = 0xf2
	opKeyMetadata  = 0xf3 // Redis uses it for a module's metadata, and Valkey for a slot migration.
	opSlotSizes    = 0xf4
	opLibrary      = 0xf5
	opEarlyLibrary = 0xf6
	opModuleData   = 0xf7
	opIdleTime     = 0xf8
	opFrequency    = 0xf9
	opAuxiliary    = 0xfa
	opTableSizes   = 0xfb
	opExpiryMs     = 0xfc
	opExpiry       = 0xfd
	opSelect       = 0xfe
	opEnd          = 0xff
)

// ErrPayload is the error for a payload whose version or checksum is wrong.
var ErrPayload = fmt.Errorf("not a payload of DUMP in a known version: %w", atoll.ErrInvalid)

// Reader reads a snapshot, commands, or a snapshot and then commands. Its errors are of type
// *Error, and the first one ends it.
type Reader struct {
	// Reserve, if not nil, is asked before an element takes more than 1 MiB of memory.
	Reserve func(bytes int64) error

	file    input
	text    text
	packed  packed
	version int
	err     error

	streamDatabase int64
	// inflated counts the bytes that LZF has produced, up to maxInflated unless that is 0.
	inflated, maxInflated int64

	visit func(*Item) error
	item  Item
	inKey bool

	key, name, value []byte
	fields, shared   fieldList
}

// NewReader returns a Reader of source.
func NewReader(source io.Reader) *Reader {
	r := &Reader{}
	r.file = input{r: r, source: source, buf: make([]byte, 0, bufferSize)}
	return r
}

// Offset returns how many bytes have been consumed.
func (r *Reader) Offset() int64 { return r.file.offset() }

// fail ends the Reader, unless err is nil or it has ended.
func (r *Reader) fail(err error) {
	if err == nil || r.err != nil {
		return
	}
	e := &Error{Offset: r.Offset(), Err: err}
	if r.inKey {
		e.Key = bytes.Clone(r.key)
	}
	r.err = e
}

func (r *Reader) damaged(format string, args ...any) {
	r.fail(fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), atoll.ErrCorrupt))
}

func (r *Reader) unsupported(format string, args ...any) {
	r.fail(fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), atoll.ErrUnsupported))
}

func (r *Reader) emit(item Item) {
	if r.err == nil {
		r.item = item
		r.fail(r.visit(&r.item))
	}
}

// AtSnapshot reports whether the input goes on with a snapshot, not with commands.
func (r *Reader) AtSnapshot() bool {
	return r.file.has(1) && (r.file.buf[r.file.pos] == redisMagic[0] || r.file.buf[r.file.pos] == valkeyMagic[0])
}

// Snapshot reads an RDB file and calls visit for each item. An error of visit ends it.
func (r *Reader) Snapshot(visit func(*Item) error) error {
	r.visit = visit
	r.file.buf, r.file.start, r.file.pos = r.file.buf[:copy(r.file.buf, r.file.buf[r.file.pos:])], r.Offset(), 0
	r.file.summing, r.file.crc = true, 0
	r.header()
	for r.err == nil && r.record() {
	}
	if r.version >= firstWithChecksum {
		want := r.file.sum()
		if stored := r.file.uint64(); stored != 0 && stored != want {
			r.damaged("the checksum is %016x, but the bytes before it give %016x", stored, want)
		}
	}
	r.file.summing = false
	return r.err
}

// Expect consumes a short mark, and fails if the input has other bytes.
func (r *Reader) Expect(mark []byte) error {
	if !bytes.Equal(r.file.take(len(mark)), mark) {
		r.damaged("the snapshot is not followed by its end mark")
	}
	return r.err
}

// EndMarkSize is the number of random letters and digits that end a snapshot whose size a primary
// did not know beforehand.
const EndMarkSize = 40

// SkipEndMark skips a snapshot's end mark if the input ends with it, as that of "redis-cli --rdb -" does.
func (r *Reader) SkipEndMark() {
	in := &r.file
	if in.has(EndMarkSize+1) || !in.has(EndMarkSize) {
		return
	}
	if !bytes.ContainsFunc(in.buf[in.pos:], func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) }) {
		in.take(EndMarkSize)
	}
}

func (r *Reader) header() {
	head := r.file.take(headerSize)
	digits, valkey := bytes.CutPrefix(head, []byte(valkeyMagic))
	if !valkey {
		digits = bytes.TrimPrefix(head, []byte(redisMagic))
	}
	version, err := strconv.ParseUint(string(digits), 10, 16)
	switch r.version = int(version); {
	case err != nil || len(digits) == headerSize:
		r.fail(fmt.Errorf("not an RDB file: it begins with %q: %w", head, atoll.ErrInvalid))
	case !knownVersion(r.version) || valkey != (r.version == valkeyVersion):
		r.unsupported("RDB version %d; the newest known are Redis's %d and Valkey's %d", version, newestRedis, valkeyVersion)
	}
}

func knownVersion(v int) bool { return v >= 1 && v <= newestRedis || v == valkeyVersion }

// record reads the records up to and including the next key. It returns false at the end.
func (r *Reader) record() bool {
	for expiry := int64(0); r.err == nil; {
		switch op := r.file.byte(); op {
		case opEnd:
			return false
		case opSelect:
			r.emit(Item{Kind: Database, Number: r.count()})
		case opExpiryMs:
			expiry = max(int64(r.file.uint64()), 1)
		case opExpiry:
			expiry = max(int64(int32(r.file.uint32()))*1000, 1)
		case opLibrary:
			r.value = r.string(r.value)
			r.emit(Item{Kind: Library, Value: r.value})
		case opAuxiliary:
			r.auxiliary()
		case opTableSizes:
			r.length()
			r.length()
		case opSlotSizes:
			r.length()
			r.length()
			r.length()
		case opIdleTime:
			r.length()
		case opFrequency:
			r.file.byte()
		case opModuleData:
			r.moduleData()
		case opHashTemplate:
			r.unsupported(msgTemplates)
		case opEarlyLibrary:
			r.unsupported("functions in the format of Redis 7.0's release candidates")
		case opKeyMetadata:
			r.unsupported("a module's metadata of a key, or an unfinished slot migration")
		default:
			r.key = r.string(r.key)
			r.inKey = true
			r.object(op, expiry)
			r.inKey = false
			return true
		}
	}
	return false
}

// auxiliary reads a fact about the server that wrote the file.
func (r *Reader) auxiliary() {
	r.name = r.string(r.name)
	if string(r.name) != "repl-stream-db" {
		r.skipString()
		return
	}
	r.value = r.string(r.value)
	r.streamDatabase, _ = strconv.ParseInt(string(r.value), 10, 64) // The fallback is the default database, 0.
}

// moduleData skips what a module has stored outside of keys: values that each follow their type, up to a zero.
func (r *Reader) moduleData() {
	const end, signed, unsigned, float, double, text = 0, 1, 2, 3, 4, 5
	name := moduleName(r.length())
	for r.err == nil {
		switch kind := r.length(); kind {
		case end:
			r.emit(Item{Kind: ModuleData, Name: []byte(name)})
			return
		case signed, unsigned:
			r.length()
		case float:
			r.file.uint32()
		case double:
			r.file.uint64()
		case text:
			r.skipString()
		default:
			r.damaged("the data of the module %s have a value of the unknown type %d", name, kind)
		}
	}
}

// StreamDatabase returns which database is selected in the commands that a primary sends after
// the snapshot.
func (r *Reader) StreamDatabase() int64 { return max(r.streamDatabase, 0) }

// moduleName returns the name of a module's type, which is in the upper 54 bits of its id.
func moduleName(id uint64) string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	var name [9]byte
	for i := range name {
		name[i] = alphabet[id>>(58-6*i)&63]
	}
	return string(name[:])
}

// Payload reads what DUMP has returned and calls visit for each item, as for a key without a name.
// It returns ErrPayload before any call if the version or the checksum is wrong. Its compressed
// strings may expand to maxInflated bytes in all; 0 is no limit.
func Payload(p []byte, maxInflated int64, visit func(*Item) error) error {
	end := len(p) - payloadTrailer
	if end < 1 {
		return ErrPayload
	}
	r := &Reader{visit: visit, maxInflated: maxInflated, version: int(binary.LittleEndian.Uint16(p[end:]))}
	if !knownVersion(r.version) || binary.LittleEndian.Uint64(p[end+2:]) != checksum(0, p[:end+2]) {
		return ErrPayload
	}
	r.file = input{r: r, buf: p[:end]}
	r.object(r.file.byte(), 0)
	if r.file.has(1) {
		r.damaged("more bytes follow the value")
	}
	return r.err
}

// Cause returns an error without the place that Error adds to it.
func Cause(err error) error {
	if e := (*Error)(nil); errors.As(err, &e) {
		return e.Err
	}
	return err
}
