package db

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// nameLog finds keys and members that occur in two runs of a bulk load. It writes their storage
// keys to a temporary file, in sorted segments, and merges those at the end. That is exact, needs
// no memory for each key, and reads no values. The file does not outlive the load, and its volume
// has checksums.
//
//	name = shared:2 length:2 position:8 suffix
//
// A name is the first shared bytes of the previous name, followed by the length bytes of suffix.
type nameLog struct {
	index       *pebblefs.Index
	admit       func(bytes int64) error
	file        *pebblefs.TempFile // file is nil before the first name.
	ends        []int64            // ends holds the end offset of each segment.
	size        int64              // size is the file's size.
	pending     []byte             // pending is not yet written to the file.
	collections []*splitCollection // The log holds the members of these collections.
}

const (
	nameHead = 12
	// A key longer than maxName is logged as the byte 0xff, its first namePrefix bytes and its SHA-256, so that merging
	// needs little memory for each segment.
	maxName    = 1024
	namePrefix = 256
	digested   = 0xff
	// The buffer of a segment is within these bounds.
	minNameBuffer = nameHead + maxName
	maxNameBuffer = 256 << 10
)

type loggedName struct {
	key      []byte
	position int64
}

// add logs the keys of sorted entries.
func (l *nameLog) add(r *run, entries []uint64) error {
	var long []loggedName
	var last []byte
	for _, entry := range entries {
		name := loggedName{r.key(entry), r.position(entry)}
		if len(name.key) > maxName {
			sum := sha256.Sum256(name.key)
			long = append(long, loggedName{slices.Concat([]byte{digested}, name.key[:namePrefix], sum[:]), name.position})
			continue
		}
		if err := l.put(last, name); err != nil {
			return err
		}
		last = name.key
	}
	l.endSegment()
	slices.SortFunc(long, func(a, b loggedName) int { return bytes.Compare(a.key, b.key) })
	for _, name := range long {
		if err := l.put(nil, name); err != nil {
			return err
		}
	}
	l.endSegment()
	return nil
}

func (l *nameLog) put(last []byte, name loggedName) error {
	shared := 0
	for shared < len(last) && shared < len(name.key) && last[shared] == name.key[shared] {
		shared++
	}
	p := binary.LittleEndian.AppendUint16(l.pending, uint16(shared))
	p = binary.LittleEndian.AppendUint16(p, uint16(len(name.key)-shared))
	p = binary.LittleEndian.AppendUint64(p, uint64(name.position))
	l.pending = append(p, name.key[shared:]...)
	if len(l.pending) < maxNameBuffer {
		return nil
	}
	return l.flush()
}

func (l *nameLog) flush() (err error) {
	if err := l.admit(int64(len(l.pending))); err != nil {
		return err
	}
	if l.file == nil {
		if l.file, err = l.index.NewTempFile(); err != nil {
			return err
		}
	}
	_, err = l.file.Write(l.pending)
	l.size, l.pending = l.size+int64(len(l.pending)), l.pending[:0]
	return err
}

func (l *nameLog) endSegment() {
	if end := l.size + int64(len(l.pending)); end > 0 && (len(l.ends) == 0 || end > l.ends[len(l.ends)-1]) {
		l.ends = append(l.ends, end)
	}
}

func (l *nameLog) remove() error {
	file := l.file
	l.file = nil
	if file == nil {
		return nil
	}
	return file.Remove()
}

// segment reads one sorted segment of a nameLog.
type segment struct {
	in *bufio.Reader
	loggedName
}

// next reads a name, and reports whether there was one.
func (s *segment) next() (bool, error) {
	p, err := s.in.Peek(nameHead)
	if len(p) == 0 && err == io.EOF {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	shared, size := int(binary.LittleEndian.Uint16(p)), nameHead+int(binary.LittleEndian.Uint16(p[2:]))
	if p, err = s.in.Peek(size); err != nil || shared > len(s.key) {
		return false, cmp.Or(err, atoll.ErrCorrupt)
	}
	s.key, s.position = append(s.key[:shared], p[nameHead:]...), int64(binary.LittleEndian.Uint64(p[4:]))
	_, err = s.in.Discard(size)
	return true, err
}

// check returns a DuplicateError if a name was logged twice. It ends early when failed returns an error.
func (l *nameLog) check(ctx context.Context, failed func() error, memory int64) error {
	if len(l.ends) < 2 {
		return nil
	}
	heap, err := l.openSegments(memory)
	var last loggedName
	for n := 0; err == nil && len(heap) > 0; n++ {
		s := heap[0]
		if bytes.Equal(s.key, last.key) {
			return l.duplicate(s.key, max(s.position, last.position))
		}
		last = loggedName{append(last.key[:0], s.key...), s.position}
		var more bool
		if more, err = s.next(); !more {
			heap[0], heap = heap[len(heap)-1], heap[:len(heap)-1]
		}
		siftDown(heap)
		if n%4096 == 0 {
			err = cmp.Or(err, context.Cause(ctx), failed())
		}
	}
	if err != nil {
		return fmt.Errorf("compare the names of the keys: %w", err)
	}
	return nil
}

// openSegments returns all segments at their first names, as a heap.
func (l *nameLog) openSegments(memory int64) (heap []*segment, err error) {
	if err := l.flush(); err != nil {
		return nil, err
	}
	if err := l.file.Sync(); err != nil { // Sync reports writes that failed in the background.
		return nil, err
	}
	buffer := min(max(memory/int64(len(l.ends)), minNameBuffer), maxNameBuffer)
	var from int64
	for _, to := range l.ends {
		s := &segment{in: bufio.NewReaderSize(io.NewSectionReader(l.file, from, to-from), int(buffer))}
		if _, err := s.next(); err != nil {
			return nil, err
		}
		heap, from = append(heap, s), to
	}
	slices.SortFunc(heap, func(a, b *segment) int { return bytes.Compare(a.key, b.key) })
	return heap, nil
}

// siftDown restores a heap whose first segment has changed.
func siftDown(heap []*segment) {
	for i, child := 0, 1; child < len(heap); i, child = child, 2*child+1 {
		if child+1 < len(heap) && bytes.Compare(heap[child+1].key, heap[child].key) < 0 {
			child++
		}
		if bytes.Compare(heap[i].key, heap[child].key) <= 0 {
			return
		}
		heap[i], heap[child] = heap[child], heap[i]
	}
}

func (l *nameLog) duplicate(key []byte, position int64) error {
	if key[0] == digested {
		key = key[1:][:namePrefix]
	}
	if key[0] == prefixRow {
		return &DuplicateError{Key: shortName(key[2:]), Position: position}
	}
	id := binary.BigEndian.Uint64(key[1:])
	i := slices.IndexFunc(l.collections, func(c *splitCollection) bool { return c.id == id })
	return &DuplicateError{Key: l.collections[i].name, Member: true, Position: position}
}
