package fuse

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A journal has what a mount needs to go on after a crash of its primary or of its own server: the
// requests that have changed something since the last checkpoint, with their answers, and the nodes
// that the kernel holds. It lies in shared memory, which a holder keeps. A process may die between
// any two stores, so each record is published by one atomic store. It has no checksums, since it
// never leaves the machine's memory.
//
// A request that finds no space (backpressure.go), or could not be repeated, leaves a gap, and a crash ends
// the mount until a checkpoint has covered that.

const (
	journalMagic = 0x01_6e726a_6c6f7461 // The bytes are "atoljrn" and the version.

	// These constants lay out the memory after the header.
	stateBytes = 1 << 20 // Each of the two states is a length and a journalState in JSON.
	maxHolds   = 1 << 24 // There is space for this many holdRecords.
	ringBytes  = 128 << 20

	freeUnit     = 64 << 10 // This is a multiple of every page size.
	statesAt     = freeUnit
	holdsAt      = statesAt + 2*stateBytes
	ringAt       = holdsAt + maxHolds*16
	journalBytes = ringAt + ringBytes

	// A checkpoint is due early at so many bytes or requests, or at half of the journal's limit.
	checkpointBytes    = ringBytes / 4
	checkpointRequests = fs.MaxJournal / 2
)

type journalHeader struct {
	magic   uint64
	head    atomic.Uint64 // The next entry begins at head. Positions in the ring only grow.
	current atomic.Uint32 // current selects the valid one of the two states.
	gap     atomic.Uint32 // gap is 1 while a change is missing.
	off     atomic.Uint32 // off is 1 once the mount can never be recovered.
	holds   atomic.Uint32 // holds counts the records that were ever used.
}

// journalState is the last checkpoint.
type journalState struct {
	Ticket *ticket `json:"ticket"` // Ticket is nil if there is no checkpoint.
	Tail   uint64  `json:"tail"`   // Tail is the first entry that the checkpoint may not cover.
}

// holdRecord is an upper bound on the kernel's lookup count of a node.
type holdRecord struct{ node, count atomic.Uint64 }

// entry precedes a request in the ring. A padding entry, which only leads to the next, uses just the first 8 bytes.
type entry struct {
	size       uint32 // size is the distance to the next entry.
	state      atomic.Uint32
	answeredAt uint64 // This is the journal's head at the time of the answer.
	requestLen uint32
	answerLen  uint32
	answer     [replyHeader + unsafe.Sizeof(gofuse.CreateOut{})]byte
}

// An entry is in one of these states.
const (
	entryUnused = iota
	entryAsked
	entryAnswered
)

func (e *entry) request() []byte {
	return unsafe.Slice((*byte)(unsafe.Add(unsafe.Pointer(e), unsafe.Sizeof(*e))), e.requestLen)
}

// applied returns an answered request without the data that a short write has left out.
func (e *entry) applied() []byte {
	p := e.request()
	if opcode(p) != opWrite {
		return p
	}
	written := binary.NativeEndian.Uint32(e.answer[replyHeader:])
	if int(written) >= len(p)-writeHeaders {
		return p
	}
	p = slices.Clone(p[:writeHeaders+written])
	in := (*gofuse.WriteIn)(unsafe.Pointer(&p[0]))
	in.Length, in.Size = uint32(len(p)), written
	return p
}

// openRequest is a request whose answer the journal waits for.
type openRequest struct {
	op     uint32
	size   uint32 // size is the length of a WRITE's data.
	serial uint64 // Changes are numbered from 1.
	entry  *entry // entry is nil if the request is not in the ring.
	lock   []byte // lock is a copy of a lock request, which enters the ring with its answer.
}

// journal is the memory as one process has mapped it. A nil journal records nothing.
type journal struct {
	fd      int
	mem     []byte
	header  *journalHeader
	due     chan struct{}               // due signals that a checkpoint is needed early.
	standby *standbyProcess             // standby is nil if no holder stands by.
	proxy   atomic.Pointer[noticeProxy] // proxy is the standby's, if that is to write notices.

	mu        sync.Mutex
	open      map[uint64]openRequest
	slots     map[uint64]uint32 // slots maps a node to the index of its holdRecord.
	freeSlots []uint32
	tail      uint64 // tail follows journalState.Tail once the memory before it may be reused.
	entries   int    // entries counts the entries from tail on.
	serial    uint64 // serial is the number of the last change.
	gapSerial uint64 // gapSerial is the last change that is missing.
	covered   uint64 // covered is the last change that a checkpoint has made durable.
	bytes     int64  // bytes is the size of the entries from tail on.
	closed    bool

	chunks   [ringBytes / chunkBytes]chunk
	resident int64 // resident is the size of the resident chunks.
	memory   *budget.Share
	part     *budget.Part  // part is nil while the share does not count the journal.
	progress chan struct{} // Changes wait for progress to be closed. It is nil while they are not to wait.
}

// newJournal returns an empty journal, or nil if there is no memory for it. The share is nil outside a server.
func newJournal(memory *budget.Share) *journal {
	fd, err := unix.MemfdCreate("atoll-journal", unix.MFD_CLOEXEC)
	if err != nil {
		return nil
	}
	var j *journal
	if unix.Ftruncate(fd, journalBytes) == nil {
		if _, err := unix.Pwrite(fd, binary.NativeEndian.AppendUint64(nil, journalMagic), 0); err == nil {
			j, _ = openJournal(fd) // j is nil after an error.
		}
	}
	if j == nil {
		closeAll([]int{fd})
	} else if memory != nil {
		j.memory = memory
	}
	return j
}

// openJournal maps a journal, which takes over the descriptor unless there is an error.
func openJournal(fd int) (*journal, error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Size != journalBytes {
		return nil, fmt.Errorf("journal of a mount with %d bytes (%v): %w", st.Size, err, atoll.ErrVersion)
	}
	mem, err := unix.Mmap(fd, 0, journalBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map the journal of a mount: %w", err)
	}
	j := &journal{
		fd: fd, mem: mem, header: (*journalHeader)(unsafe.Pointer(&mem[0])), due: make(chan struct{}, 1),
		open: map[uint64]openRequest{}, slots: map[uint64]uint32{}, memory: budget.NewShare(budget.Journals, clientShare),
	}
	runtime.AddCleanup(j, func(mem []byte) { _ = unix.Munmap(mem) }, mem) // Answers may come after close.
	if j.header.magic != journalMagic {
		return nil, fmt.Errorf("journal of a mount in another format: %w", atoll.ErrVersion)
	}
	for i := range min(j.header.holds.Load(), maxHolds) {
		if h := j.hold(i); h.count.Load() > 0 {
			j.slots[h.node.Load()] = i
		} else {
			j.freeSlots = append(j.freeSlots, i)
		}
	}
	j.tail = j.state().Tail
	j.scan()
	return j, nil
}

// close ends the journal and its standby. With keep another process has the memory.
func (j *journal) close(keep bool) {
	if j == nil {
		return
	}
	j.stopStandby()
	j.mu.Lock()
	j.closed = true
	j.setResident(j.resident)
	j.mu.Unlock()
	if !keep {
		j.free(statesAt, journalBytes)
	}
	closeAll([]int{j.fd})
}

// free gives the whole pages between two offsets back to the system.
func (j *journal) free(from, to uint64) {
	from, to = (from+freeUnit-1)/freeUnit*freeUnit, to/freeUnit*freeUnit
	if from < to {
		_ = unix.Madvise(j.mem[from:to], unix.MADV_REMOVE) // After an error, the memory merely stays in use.
	}
}

func (j *journal) active() bool { return j != nil && j.header.off.Load() == 0 }

func (j *journal) hold(slot uint32) *holdRecord {
	return (*holdRecord)(unsafe.Pointer(&j.mem[holdsAt+16*int(slot)]))
}

func (j *journal) entryAt(position uint64) *entry {
	return (*entry)(unsafe.Pointer(&j.mem[ringAt+position%ringBytes]))
}

func (j *journal) stateMemory(which uint32) []byte {
	return j.mem[statesAt+int(which%2)*stateBytes:][:stateBytes]
}

func (j *journal) state() (s journalState) {
	mem := j.stateMemory(j.header.current.Load())
	if n := min(binary.NativeEndian.Uint32(mem), stateBytes-4); json.Unmarshal(mem[4:][:n], &s) != nil {
		return journalState{}
	}
	return s
}

func (j *journal) setState(s journalState) {
	text, _ := json.Marshal(s) // Encoding these plain values cannot fail.
	if len(text) > stateBytes-4 {
		text, _ = json.Marshal(journalState{Tail: s.Tail})
	}
	next := j.header.current.Load() + 1
	binary.NativeEndian.PutUint32(j.stateMemory(next), uint32(copy(j.stateMemory(next)[4:], text)))
	j.header.current.Store(next)
}

// ticket returns what to present after a crash, or nil if that would be refused.
func (j *journal) ticket() *ticket {
	if !j.active() || j.header.gap.Load() != 0 {
		return nil
	}
	t := j.state().Ticket
	if t == nil || t.Checkpoint == nil {
		return nil
	}
	if t.Checkpoint.Token != 0 || !t.Lease || t.Version {
		return t
	}
	return nil
}

// all yields the entries since the last checkpoint, and their positions. No request is recorded meanwhile.
func (j *journal) all() iter.Seq2[uint64, *entry] {
	return func(yield func(uint64, *entry) bool) {
		for at, head := j.tail, j.header.head.Load(); at < head; {
			e := j.entryAt(at)
			if e.size == 0 || e.state.Load() != entryUnused && !yield(at, e) {
				return
			}
			at += uint64(e.size)
		}
	}
}

// reserve returns an unused entry for a request, or nil if the journal is full. mu is held.
func (j *journal) reserve(requestLen int) *entry {
	if j.entries >= checkpointRequests || j.bytes >= min(checkpointBytes, j.limit()/2) {
		j.requestCheckpoint()
	}
	size := entrySize(requestLen)
	at, ok := j.find(size, !j.memory.Overrun())
	if !ok {
		return nil
	}
	if head := j.header.head.Load(); at != head {
		j.occupy(head, paddingBytes)
		padding := j.entryAt(head)
		padding.size = uint32(at - head)
		padding.state.Store(entryUnused)
	}
	j.occupy(at, size)
	e := j.entryAt(at)
	e.size, e.requestLen = uint32(size), uint32(requestLen)
	e.state.Store(entryUnused)
	j.header.head.Store(at + size)
	j.entries, j.bytes = j.entries+1, j.bytes+int64(size)
	return e
}

// miss notes that a change is not in the journal. mu is held.
func (j *journal) miss() {
	j.serial++
	j.gapSerial = j.serial
	j.header.gap.Store(1)
}

// asked records a request of the kernel, before anybody acts on it. A change may wait for space.
func (j *journal) asked(p []byte) {
	op := opcode(p)
	kind := kindOf(op, p)
	if kind == kindOther || !j.active() {
		return
	}
	r := openRequest{op: op}
	if op == opWrite {
		r.size = uint32(len(p) - writeHeaders)
	} else if kind == kindLocking {
		r.lock = slices.Clone(p)
	}
	// A notice may wait for the writeback of mapped pages, which also must not fall behind a notice's result (pages.go).
	if (kind == kindNaming || kind == kindChanging) && !isWriteback(p) {
		j.lockWithSpace(len(p))
	} else {
		j.mu.Lock()
	}
	switch kind {
	case kindForgetting:
		j.forget(p)
		j.mu.Unlock()
		return
	case kindNaming, kindChanging, kindSyncing, kindUnrepeatable:
		if kind != kindUnrepeatable {
			r.entry = j.reserve(len(p))
		}
		if r.entry == nil {
			j.miss()
		}
		j.serial++
		r.serial = j.serial
	}
	j.open[requestID(p)] = r
	j.mu.Unlock()
	if r.entry != nil {
		j.prefault(r.entry)
		copy(r.entry.request(), p)
		r.entry.state.Store(entryAsked)
	}
}

// answer records an answer, and gives it to the kernel.
func (j *journal) answer(d *device, head, data []byte) unix.Errno {
	if !j.active() {
		return d.write(head, data)
	}
	id := requestID(head)
	j.mu.Lock()
	r, known := j.open[id]
	if known {
		j.answered(r, head)
		if r.serial == 0 {
			delete(j.open, id)
		}
	}
	j.mu.Unlock()
	errno := d.write(head, data)
	if r.serial != 0 { // A checkpoint may drop the entry only now; earlier, the kernel would resend the request.
		j.mu.Lock()
		delete(j.open, id)
		j.mu.Unlock()
	}
	return errno
}

// answered is the part of answer that needs mu.
func (j *journal) answered(r openRequest, answer []byte) {
	errno := replyError(answer)
	if errno == 0 {
		for node := range nodesOf(r.op, answer) {
			j.count(node)
		}
	}
	if r.lock != nil && (errno == 0 || asUnlock(r.lock, errno)) {
		r.entry = j.reserve(len(r.lock))
		if r.entry == nil {
			j.miss()
			return
		}
		copy(r.entry.request(), r.lock)
		errno = 0
	}
	if r.entry == nil {
		return
	}
	if len(answer) > len(r.entry.answer) || j.spoils(r, errno, answer) {
		j.miss()
	}
	r.entry.answerLen, r.entry.answeredAt = uint32(copy(r.entry.answer[:], answer)), j.header.head.Load()
	r.entry.state.Store(entryAnswered)
}

// spoils reports whether the answer to a change leaves the kernel with a state that a replay would not reproduce.
func (j *journal) spoils(r openRequest, errno unix.Errno, answer []byte) bool {
	unknown := errno == unix.EIO || errno == unix.ETIMEDOUT || errno == unix.EINTR
	short := r.op == opWrite && (len(answer) < replyHeader+4 || binary.NativeEndian.Uint32(answer[replyHeader:]) != r.size)
	if !unknown && !short {
		return false
	}
	// A failed write or sync promises nothing, and a recovery drops the pages of a kernel without the lease.
	t := j.state().Ticket
	harmless := r.op == opWrite || r.op == opFsync || r.op == opFsyncDir
	return !harmless || t == nil || t.Lease
}

// count notes that the kernel is about to hold a node once more. mu is held.
func (j *journal) count(node uint64) {
	slot, known := j.slots[node]
	if !known {
		if n := len(j.freeSlots); n > 0 {
			slot, j.freeSlots = j.freeSlots[n-1], j.freeSlots[:n-1]
		} else {
			slot = j.header.holds.Add(1) - 1
			if slot >= maxHolds {
				j.header.off.Store(1)
				return
			}
		}
		j.slots[node] = slot
		j.hold(slot).node.Store(node)
	}
	j.hold(slot).count.Add(1)
}

// forget takes a FORGET or BATCH_FORGET. mu is held.
func (j *journal) forget(p []byte) {
	release := func(node, n uint64) {
		slot, known := j.slots[node]
		if !known {
			return
		}
		h := j.hold(slot)
		h.count.Store(h.count.Load() - min(n, h.count.Load()))
		if h.count.Load() == 0 {
			delete(j.slots, node)
			j.freeSlots = append(j.freeSlots, slot)
		}
	}
	if opcode(p) == opForget {
		release(nodeID(p), binary.NativeEndian.Uint64(p[requestHeader:]))
		return
	}
	for q := p[requestHeader+8:]; len(q) >= 16; q = q[16:] {
		release(binary.NativeEndian.Uint64(q), binary.NativeEndian.Uint64(q[8:]))
	}
}

// holds returns an upper bound on the kernel's lookup count of each node.
func (j *journal) holds() map[uint64]uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	all := make(map[uint64]uint64, len(j.slots))
	for node, slot := range j.slots {
		all[node] = j.hold(slot).count.Load()
	}
	return all
}
