package rdb

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// writtenVersion is the RDB version of Redis 7.0, the first with functions and with counters in streams.
	writtenVersion = 10
	// plainVersion is the RDB version of Redis 5. It is enough for the payloads of all other types.
	plainVersion = 9
)

// Writer writes an RDB file, a part of one, or a payload. After Key, the caller writes the value:
//
//	string      String, or Count and then Raw
//	list, set   Count, and String for each element
//	hash        Count, and String twice for each field
//	timed hash  TimedFields, and TimedField for each field
//	sorted set  Count, and String and Score for each member
//	stream      Stream
//
// The first error ends it, and Err, Flush and End return that.
type Writer struct {
	out io.Writer // out is nil for a payload, which stays in buf.
	buf []byte
	crc uint64
	err error

	valkey   bool  // BeginTimed sets valkey to select Valkey's encoding.
	earliest int64 // earliest is the first expiry in the current TimedHash.
}

// NewWriter returns a Writer to out. A file begins with Begin and ends with End.
func NewWriter(out io.Writer) *Writer { return &Writer{out: out} }

// AppendPayload appends a DUMP payload to dst. The value function writes the value, and must check Err to detect a
// payload that is too long.
func AppendPayload(dst []byte, typ Type, value func(*Writer)) []byte {
	w := &Writer{buf: append(dst, encodingOf(typ))}
	value(w)
	version := uint16(plainVersion)
	if typ == Stream {
		version = writtenVersion
	} else if typ == TimedHash {
		version = timedVersion
	}
	p := binary.LittleEndian.AppendUint16(w.buf, version)
	return binary.LittleEndian.AppendUint64(p, checksum(0, p[len(dst):]))
}

func encodingOf(typ Type) byte {
	return [...]byte{String: typeString, List: typeList, Set: typeSet, SortedSet: typeSortedSet, Hash: typeHash, Stream: typeStream2, TimedHash: typeTimedHash}[typ]
}

// Begin writes the header.
func (w *Writer) Begin() { w.buf = fmt.Appendf(w.buf, "%s%04d", redisMagic, writtenVersion) }

// Library writes a library of functions.
func (w *Writer) Library(text []byte) {
	w.buf = append(w.buf, opLibrary)
	w.String(text)
}

// Database says which database the next keys belong to.
func (w *Writer) Database(number int64) {
	w.buf = append(w.buf, opSelect)
	w.Count(number)
}

// Key begins a key that expires at a time in ms since 1970, or with 0 never.
func (w *Writer) Key(name []byte, typ Type, expiry int64) {
	if expiry != 0 {
		w.buf = append(w.buf, opExpiryMs)
		w.time(expiry)
	}
	if typ == TimedHash && w.valkey {
		w.buf = append(w.buf, typeValkeyTimedHash)
	} else {
		w.buf = append(w.buf, encodingOf(typ))
	}
	w.String(name)
}

// Count writes a number of elements or bytes.
func (w *Writer) Count(n int64) { w.length(uint64(n)) }

func (w *Writer) length(n uint64) {
	switch {
	case n < 1<<6:
		w.buf = append(w.buf, byte(n))
	case n < 1<<14:
		w.buf = append(w.buf, length14|byte(n>>8), byte(n))
	case n <= math.MaxUint32:
		w.buf = binary.BigEndian.AppendUint32(append(w.buf, length32), uint32(n))
	default:
		w.buf = binary.BigEndian.AppendUint64(append(w.buf, length64), n)
	}
}

// String writes a string with its length.
func (w *Writer) String(p []byte) {
	w.Count(int64(len(p)))
	w.Raw(p)
}

// Score writes the score of a member.
func (w *Writer) Score(score float64) {
	w.buf = binary.LittleEndian.AppendUint64(w.buf, math.Float64bits(score))
}

func (w *Writer) time(ms int64) { w.buf = binary.LittleEndian.AppendUint64(w.buf, uint64(ms)) }

// Raw writes bytes as they are: of a string, or what another Writer has written.
func (w *Writer) Raw(p []byte) {
	if w.out == nil && len(w.buf)+len(p) > MaxPayload {
		w.err = fmt.Errorf("the payload would exceed %s: %w", atoll.FormatSize(MaxPayload), atoll.ErrTooLarge)
		return
	}
	for w.out != nil && len(w.buf)+len(p) > bufferSize {
		n := max(bufferSize-len(w.buf), 0)
		w.buf, p = append(w.buf, p[:n]...), p[n:]
		_ = w.Flush() // Err reports a failure.
	}
	w.buf = append(w.buf, p...)
}

// Flush writes out the buffered bytes.
func (w *Writer) Flush() error {
	if w.err == nil && len(w.buf) > 0 {
		w.crc = checksum(w.crc, w.buf)
		_, w.err = w.out.Write(w.buf)
	}
	w.buf = w.buf[:0]
	return w.err
}

// Err returns the first error.
func (w *Writer) Err() error { return w.err }

// End writes the end of a file and its checksum, and flushes.
func (w *Writer) End() error {
	w.buf = append(w.buf, opEnd)
	w.buf = binary.LittleEndian.AppendUint64(w.buf, checksum(w.crc, w.buf))
	return w.Flush()
}
