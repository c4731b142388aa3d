package fuse

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// The entries of a journal form a chain in its ring, and a padding entry can lead to any offset. So a new entry goes to
// the first chunks that are resident and that a checkpoint has covered. That is quicker than new pages, and a
// journal occupies only what it needs between checkpoints.
//
// Releases up to 0.4.0 fill the ring in order. They read such a chain, and add to it only where that overwrites nothing.

const (
	// chunkBytes is the unit in which the ring's memory is counted, reused and freed.
	chunkBytes = 256 << 10
	// paddingBytes is the length of a padding entry. Each new entry leaves space for one.
	paddingBytes = 8
)

// chunk describes a piece of the ring.
type chunk struct {
	resident bool
	until    uint64 // The chunk is in use while the tail is before this position.
}

// entrySize returns how many bytes a request takes in the ring.
func entrySize(requestLen int) uint64 {
	return (uint64(unsafe.Sizeof(entry{})) + uint64(requestLen) + 7) &^ 7
}

// place returns the position for the next entry. Unless grow is set, it uses only resident chunks. mu is held.
func (j *journal) place(size uint64, grow bool) (position uint64, ok bool) {
	head := j.header.head.Load()
	offset, tail := head%ringBytes, j.tail%ringBytes
	current := offset / chunkBytes
	// If an older release has filled the ring, the oldest entries can follow the head in its chunk.
	crowded := j.tail != head && tail/chunkBytes == current && tail >= offset
	if crowded && tail == offset {
		return 0, false
	}
	size += paddingBytes
	if !crowded && offset%chunkBytes+size <= chunkBytes {
		return head, true
	}
	var start uint64
	for i := range uint64(len(j.chunks)) {
		switch c, end := j.chunks[i], (i+1)*chunkBytes; {
		case i == current && !crowded:
			start = offset
		case c.until > j.tail, !c.resident && !grow:
			start = end
		case end-start >= size:
			return head + (start+ringBytes-offset)%ringBytes, true
		}
	}
	return 0, false
}

// occupy marks the chunks of an entry. mu is held.
func (j *journal) occupy(position, size uint64) {
	for i := position / chunkBytes; i*chunkBytes < position+size; i++ {
		c := &j.chunks[i%uint64(len(j.chunks))]
		if !c.resident {
			j.setResident(j.resident + chunkBytes)
		}
		*c = chunk{resident: true, until: position + size}
	}
}

// scan counts the entries that another process has left, and marks their chunks.
func (j *journal) scan() {
	for at, head := j.tail, j.header.head.Load(); at < head; {
		e := j.entryAt(at)
		if e.size == 0 {
			return
		}
		if e.state.Load() == entryUnused {
			j.occupy(at, paddingBytes)
		} else {
			j.occupy(at, uint64(e.size))
			j.entries, j.bytes = j.entries+1, j.bytes+int64(e.size)
		}
		at += uint64(e.size)
	}
}

// trim frees unused chunks, the last ones first, until at most keep bytes are resident. mu is held.
func (j *journal) trim(keep int64) {
	for i := len(j.chunks) - 1; i >= 0 && j.resident > keep; i-- {
		if c := &j.chunks[i]; c.resident && c.until <= j.tail {
			j.freeChunk(i)
			c.resident = false
			j.setResident(j.resident - chunkBytes)
		}
	}
}

func (j *journal) freeChunk(i int) {
	from := ringAt + uint64(i)*chunkBytes
	j.free(from, from+chunkBytes)
}

// prefault has the system provide the pages of the chunks that an entry enters. That is quicker than a fault for each.
func (j *journal) prefault(e *entry) {
	from := int(uintptr(unsafe.Pointer(e)) - uintptr(unsafe.Pointer(&j.mem[ringAt])))
	if last := (from + int(e.size) - 1) / chunkBytes; from%chunkBytes == 0 || from/chunkBytes != last {
		// This is only a hint.
		_ = unix.Madvise(j.mem[ringAt+from/freeUnit*freeUnit:ringAt+(last+1)*chunkBytes], unix.MADV_POPULATE_WRITE)
	}
}
