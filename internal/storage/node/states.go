package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// The states file is a log of what must outlive a crash of each segment id:
// its fence, whether it exists, was deleted or sealed. The last entry of an id
// stands. It is written anew at each open and when it has grown, to a new file
// that replaces it. It is made of blocks, all numbers little-endian:
//
//	off  size
//	  0     4  magic "ATST"
//	  4     1  version (1)
//	  5     1  flags: 1 clean stop, 2 doubt (an earlier states file was damaged)
//	  6     2  number of entries, at most 63
//	  8     4  CRC32C of the block, this field taken as zero
//	 12     4  blocks of the file known to be durable when this was written
//	 16     8  generation: one more than that of the file it replaced
//	 24     8  block number
//	 32    32  0
//	 64  64*n  entries
//
// An entry:
//
//	 0     2  flags, below
//	 2     2  0
//	 4     4  size of the segment in blocks
//	 8    16  segment: medium (8), ordinal (4), copyset (4)
//	24     8  fence: lower epochs are refused
//	32     4  sealed length in blocks
//	36    28  0
//
// Reading stops at the first block that is not valid, of another generation or
// at another place. If a later one of the same generation says that it was
// durable, the file is damaged: fences may be lost, so the node doubts all that
// it does not find sealed.
//
// A new file has the absent segments last, the oldest first, and leaves out
// those that the node has forgotten. Flag 128 marks a fence that came before
// its segment's creation and is never forgotten; earlier releases ignore it.
const (
	statesMagic   = 0x54535441 // "ATST"
	statesVersion = 1
	statesHead    = 64
	stateSize     = 64
	statesPer     = (atoll.BlockSize - statesHead) / stateSize

	blockClean = 1
	blockDoubt = 2
)

// stateFlags say what is known of a segment id.
type stateFlags uint16

const (
	exists      stateFlags = 1 << iota // there is a file
	deleted                            // it was deleted: the file goes at open
	sealed                             // length is fixed
	unclean                            // the node stopped uncleanly since it was made
	prewritten                         // its file came from a slot
	punched                            // blocks were discarded
	doubtful                           // its fence may have been lost
	fencedFirst                        // it was fenced before any creation (S9)
)

// state is what must outlive a crash of one segment id.
type state struct {
	id     atoll.SegmentID
	flags  stateFlags
	size   atoll.BlockNo
	epoch  atoll.Epoch
	length atoll.BlockNo
}

var le = binary.LittleEndian

func (s *state) encode(p []byte) {
	clear(p[:stateSize])
	le.PutUint16(p, uint16(s.flags))
	le.PutUint32(p[4:], uint32(s.size))
	le.PutUint64(p[8:], uint64(s.id.Medium))
	le.PutUint32(p[16:], uint32(s.id.Ordinal))
	le.PutUint32(p[20:], uint32(s.id.Copyset))
	le.PutUint64(p[24:], uint64(s.epoch))
	le.PutUint32(p[32:], uint32(s.length))
}

func decodeState(p []byte) state {
	return state{
		id: atoll.SegmentID{
			Medium: atoll.MediumID(le.Uint64(p[8:])), Ordinal: atoll.Ordinal(le.Uint32(p[16:])), Copyset: atoll.CopysetID(le.Uint32(p[20:])),
		},
		flags: stateFlags(le.Uint16(p)), size: atoll.BlockNo(le.Uint32(p[4:])),
		epoch: atoll.Epoch(le.Uint64(p[24:])), length: atoll.BlockNo(le.Uint32(p[32:])),
	}
}

// stateBlock is the head of a block of the states file.
type stateBlock struct {
	flags  uint8
	synced uint32
	gen    uint64
	number uint64
}

func (b *stateBlock) encode(p []byte, list []state) {
	clear(p[:statesHead])
	for i := range list {
		list[i].encode(p[statesHead+i*stateSize:])
	}
	clear(p[statesHead+len(list)*stateSize : atoll.BlockSize])
	le.PutUint32(p, statesMagic)
	p[4], p[5] = statesVersion, b.flags
	le.PutUint16(p[6:], uint16(len(list)))
	le.PutUint32(p[12:], b.synced)
	le.PutUint64(p[16:], b.gen)
	le.PutUint64(p[24:], b.number)
	le.PutUint32(p[8:], segment.CRC(p[:atoll.BlockSize]))
}

// parseStateBlock checks the block p and returns its head and entries.
func parseStateBlock(p []byte) (b stateBlock, entries []byte, err error) {
	if len(p) < atoll.BlockSize || le.Uint32(p) != statesMagic {
		return b, nil, fmt.Errorf("parse states: no magic: %w", atoll.ErrCorrupt)
	}
	var tmp [atoll.BlockSize]byte
	copy(tmp[:], p)
	le.PutUint32(tmp[8:], 0)
	n := int(le.Uint16(p[6:]))
	if segment.CRC(tmp[:]) != le.Uint32(p[8:]) || n > statesPer {
		return b, nil, fmt.Errorf("parse states: checksum: %w", atoll.ErrCorrupt)
	}
	if p[4] != statesVersion {
		return b, nil, fmt.Errorf("parse states: version %d, this program knows %d: %w", p[4], statesVersion, atoll.ErrVersion)
	}
	b = stateBlock{flags: p[5], synced: le.Uint32(p[12:]), gen: le.Uint64(p[16:]), number: le.Uint64(p[24:])}
	return b, p[statesHead : statesHead+n*stateSize], nil
}

// loadedStates is what a states file says.
type loadedStates struct {
	all   map[atoll.SegmentID]state
	gen   uint64
	clean bool // the last thing in it is the mark of a clean stop
	doubt bool // entries may be missing

	shrunk []atoll.SegmentID // These segments got smaller since the last rewrite, in this order.
	absent []atoll.SegmentID // These segments had entries without a file, in this order.
	listed bool              // The states have been compared with the directory.
}

// parseStates reads the whole file.
func parseStates(r io.ReaderAt) (loadedStates, error) {
	out := loadedStates{all: make(map[atoll.SegmentID]state)}
	valid := 0 // So many blocks at the start are valid.
	err := eachBlock(r, func(i int, p []byte) error {
		b, entries, err := parseStateBlock(p)
		inPlace := err == nil && b.number == uint64(i) && (i == 0 || b.gen == out.gen)
		switch {
		case i == valid && errors.Is(err, atoll.ErrVersion):
			return err
		case i == valid && inPlace:
			out.add(b, entries)
			valid++
		case inPlace:
			out.clean = false
			out.doubt = out.doubt || int(b.synced) > valid
		}
		return nil
	})
	out.doubt = out.doubt || valid == 0
	return out, err
}

// add applies a valid block.
func (s *loadedStates) add(b stateBlock, entries []byte) {
	s.gen, s.clean = b.gen, b.flags&blockClean != 0
	s.doubt = s.doubt || b.flags&blockDoubt != 0
	for ; len(entries) > 0; entries = entries[stateSize:] {
		st := decodeState(entries)
		if st.flags&sealed != 0 && st.size < s.all[st.id].size {
			s.shrunk = append(s.shrunk, st.id)
		}
		if st.flags&exists == 0 {
			s.absent = append(s.absent, st.id)
		}
		s.all[st.id] = st
	}
}

// eachBlock calls fn with each whole block of a file, until it fails.
func eachBlock(r io.ReaderAt, fn func(i int, p []byte) error) error {
	const step = 256
	buf := host.Alloc(step * atoll.BlockSize)
	defer buf.Release()
	for first := 0; ; first += step {
		n, err := r.ReadAt(buf.Bytes(), int64(first)*atoll.BlockSize)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		for i := range n / atoll.BlockSize {
			if err := fn(first+i, buf.Bytes()[i*atoll.BlockSize:][:atoll.BlockSize]); err != nil {
				return err
			}
		}
		if n < len(buf.Bytes()) {
			return nil
		}
	}
}

// statesFile and statesNew are the log and its replacement while being written.
const (
	statesFile = "states"
	statesNew  = "states.new"

	statesTail = 64 // blocks written before the log is compacted
)

// stateLog is the open states file and, in memory, the last state of each id.
type stateLog struct {
	fs   host.FS
	turn chan struct{} // held by the one who writes the file

	listed atomic.Bool // The states have been compared with the directory (S10).

	mu struct {
		sync.Mutex
		all       stateTable
		pending   []state
		queued    uint64                     // states ever queued
		unflushed map[atoll.SegmentID]uint64 // It holds the number of an id's last state until that is durable.
	}

	// Of the holder of turn.
	file    host.File
	gen     uint64
	doubt   bool
	next    int    // block
	limit   int    // blocks before compaction
	synced  int    // blocks that are durable
	durable uint64 // states ever made durable, in order
	err     error  // sticky (S6)
}

// newStateLog writes loaded anew and returns the log. On return the mark of a
// clean stop is gone from the disk (S5).
func newStateLog(fs host.FS, loaded loadedStates) (*stateLog, error) {
	l := &stateLog{fs: fs, turn: make(chan struct{}, 1), gen: loaded.gen, doubt: loaded.doubt}
	l.mu.all, l.mu.unflushed = newStateTable(loaded), map[atoll.SegmentID]uint64{}
	l.listed.Store(loaded.listed)
	if err := l.compact(); err != nil {
		if l.file != nil {
			err = errors.Join(err, l.file.Close())
		}
		return nil, err
	}
	return l, nil
}

// statesBytes returns at most how long a new states file with n entries is.
func statesBytes(n int) int64 { return int64(2*(n/statesPer+1)+statesTail) * atoll.BlockSize }

// bytes returns at most how much space the next rewrite of the file takes.
func (l *stateLog) bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return statesBytes(l.mu.all.len())
}

// get returns the state of id and whether there is one.
func (l *stateLog) get(id atoll.SegmentID) (state, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e, ok := l.mu.all.get(id)
	return e.state(id), ok
}

// put records st. With durable set it is on stable storage on return; else it
// waits in memory for the next write.
func (l *stateLog) put(st state, durable bool) error {
	if durable {
		return l.commit(st)
	}
	l.record(st)
	return nil
}

// record queues the states that are news, and returns how many of all that were ever queued must be durable for them.
func (l *stateLog) record(list ...state) (upto uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, st := range list {
		if e, known := l.mu.all.get(st.id); !known || e.state(st.id) != st {
			l.mu.all.put(st)
			l.mu.pending = append(l.mu.pending, st)
			l.mu.queued++
			l.mu.unflushed[st.id] = l.mu.queued
		}
		upto = max(upto, l.mu.unflushed[st.id])
	}
	return upto
}

// commit makes states durable. Many callers share one write, and a state that is durable already needs none.
func (l *stateLog) commit(list ...state) error {
	upto := l.record(list...)
	if upto == 0 {
		return nil
	}
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if l.durable >= upto {
		return nil
	}
	return l.flush(0)
}

// flushed notes how many states have become durable, of which list are the last. The caller holds the turn.
func (l *stateLog) flushed(upto uint64, list []state) {
	l.durable = upto
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, st := range list {
		if l.mu.unflushed[st.id] <= upto {
			delete(l.mu.unflushed, st.id)
		}
	}
}

// flush writes what is pending, durably. The caller holds the turn.
func (l *stateLog) flush(flags uint8) error {
	if l.err != nil {
		return l.err
	}
	if !l.pendingFits() {
		return l.compact()
	}
	l.mu.Lock()
	list, upto := l.mu.pending, l.mu.queued
	l.mu.pending = nil
	l.mu.Unlock()
	buf := host.Alloc(stateBlocks(len(list)) * atoll.BlockSize)
	defer buf.Release()
	l.encode(buf.Bytes(), list, flags)
	blocks := len(buf.Bytes()) / atoll.BlockSize
	err := l.file.WriteVec([][]byte{buf.Bytes()}, int64(l.next)*atoll.BlockSize, true)
	if err != nil {
		return l.failed(fmt.Errorf("write states: %w", err), list)
	}
	l.next += blocks
	l.synced = l.next
	l.flushed(upto, list)
	return nil
}

// pendingFits reports whether the next flush stays within the blocks that the file has.
func (l *stateLog) pendingFits() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.next+stateBlocks(len(l.mu.pending)) <= l.limit
}

// stateBlocks returns how many blocks n entries take, at least one.
func stateBlocks(n int) int { return max(1, (n+statesPer-1)/statesPer) }

// failed takes note of an error; list was to be written. Want of space passes:
// list waits for the next flush, which writes the same blocks again. Anything
// else is for ever (S6).
func (l *stateLog) failed(err error, list []state) error {
	if !errors.Is(err, atoll.ErrNoSpace) {
		l.err = err
		return err
	}
	l.mu.Lock()
	l.mu.pending = append(list, l.mu.pending...)
	l.mu.Unlock()
	return err
}

// encode fills p with blocks that follow the file's end.
func (l *stateLog) encode(p []byte, list []state, flags uint8) {
	if l.doubt {
		flags |= blockDoubt
	}
	for i := 0; len(p) > 0; i++ {
		n := min(len(list), statesPer)
		b := stateBlock{flags: flags, synced: uint32(l.synced), gen: l.gen, number: uint64(l.next + i)}
		b.encode(p, list[:n])
		p, list = p[atoll.BlockSize:], list[n:]
	}
}

// compact replaces the file by a new one with the last state of each id, and
// room for more that is already written. The caller holds the turn.
func (l *stateLog) compact() error {
	l.forgetOld()
	l.mu.Lock()
	all := l.mu.all.clone()
	upto, pending := l.mu.queued, l.mu.pending
	l.mu.pending = nil
	l.mu.Unlock()
	list := all.list()
	gen, next, synced, limit, file := l.gen, l.next, l.synced, l.limit, l.file
	l.gen++
	err := l.replace(list)
	if err == nil {
		_ = l.resizeSpare() // The next rewrite tries again.
	} else if errors.Is(err, atoll.ErrNoSpace) && l.file == file {
		err = l.swapWithSpare(list)
	}
	if err != nil {
		err = fmt.Errorf("rewrite states: %w", err)
		if l.file != file { // half replaced
			l.err = err
			return err
		}
		l.gen, l.next, l.synced, l.limit = gen, next, synced, limit
		return l.failed(err, pending)
	}
	l.flushed(upto, pending)
	return nil
}

func (l *stateLog) replace(list []state) error {
	if err := l.fs.Remove(statesNew); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	f, err := l.fs.Create(statesNew)
	if err != nil {
		return err
	}
	blocks := stateBlocks(len(list))
	if err := l.fill(f, list, blocks+max(statesTail, blocks)); err != nil {
		f.Close()
		_ = l.fs.Remove(statesNew) // The partial file may hold the last free blocks.
		return err
	}
	return l.install(f, statesNew)
}

// install makes a file that fill has written the states file.
func (l *stateLog) install(f host.File, name string) error {
	old := l.file
	l.file = f
	if old != nil {
		if err := old.Close(); err != nil {
			return err
		}
	}
	if err := l.fs.Rename(name, statesFile); err != nil {
		return err
	}
	return l.fs.SyncDir(".")
}

// fill writes list and then zeros up to limit blocks, and syncs.
func (l *stateLog) fill(f host.File, list []state, limit int) error {
	blocks := stateBlocks(len(list))
	l.next, l.synced, l.limit = 0, blocks, limit
	buf := host.Alloc(64 * atoll.BlockSize)
	defer buf.Release()
	for at := 0; at < l.limit; at += 64 {
		p := buf.Bytes()[:min(64, l.limit-at)*atoll.BlockSize]
		clear(p)
		if n := min(64, blocks-at); n > 0 {
			take := min(len(list), n*statesPer)
			l.encode(p[:n*atoll.BlockSize], list[:take], 0)
			list = list[take:]
			l.next += n
		}
		if err := f.WriteVec([][]byte{p}, int64(at)*atoll.BlockSize, false); err != nil {
			return err
		}
	}
	return f.Sync()
}

// close marks a clean stop if asked to and closes the file.
func (l *stateLog) close(clean bool) error {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	var err error
	if clean {
		if !l.pendingFits() && l.err == nil {
			err = l.compact()
		}
		if err == nil {
			err = l.flush(blockClean)
		}
	}
	return errors.Join(err, l.file.Close())
}

// readStates loads the states file; a missing one is reported as doubt.
func readStates(fs host.FS) (loadedStates, error) {
	f, err := fs.Open(statesFile)
	if errors.Is(err, atoll.ErrNotExist) {
		return loadedStates{all: make(map[atoll.SegmentID]state), doubt: true}, nil
	}
	if err != nil {
		return loadedStates{}, err
	}
	defer f.Close()
	return parseStates(f)
}
