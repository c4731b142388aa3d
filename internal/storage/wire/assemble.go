package wire

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// maxDropped bounds how many batches a server remembers to have dropped.
const maxDropped = 256

var errIncomplete = fmt.Errorf("wait for the parts of a batch: %w", atoll.ErrTimeout)

// assembler puts batches together from their parts, on whichever connections those come.
type assembler struct {
	mu         sync.Mutex // mu guards the fields below, and the assemblies in batches.
	batches    map[batchID]*assembly
	unexpected *allowance // It counts the batches without a job.
	opened     uint64     // This many assemblies have been opened.
	dropped    []batchID  // These batches have lately lost parts for lack of memory.
}

type batchID struct {
	replica replicaID
	epoch   atoll.Epoch
	offset  atoll.BlockNo
}

func (p *part) batchID() batchID { return batchID{replicaID{p.route[0], p.seg}, p.epoch, p.offset} }

// assembly is a batch that lacks parts, or its EXPECT.
type assembly struct {
	vec      *host.Vec
	serial   uint64
	deadline time.Time
	session  *session
	job      *job   // job is nil until the EXPECT has come.
	flags    uint32 // The receipt will have these flags.

	first, last time.Time // The first part and the latest came at these times.
}

// deliver sends the receipt for a whole batch, and completes its job.
func (b *assembly) deliver() {
	b.session.sendReceipt(b.job.id, receipt{spread: b.last.Sub(b.first), flags: b.flags})
	b.session.complete(b.job, b.vec, nil)
}

func (c *session) sendReceipt(id uint64, r receipt) {
	frame := c.out.begin(receiptSize)
	if frame != nil {
		encodeReceipt(frame[headerSize:], r)
		c.out.commit(frame, &header{method: mPart, reply: true, id: id}, nil, nil, 0)
		c.out.signal()
	}
}

// expect has a job completed when its batch is whole.
func (as *assembler) expect(c *session, j *job) {
	id := batchID{j.replica(), j.req.epoch, j.req.block}
	as.mu.Lock()
	b := as.openLocked(id)
	if b.job != nil {
		as.mu.Unlock()
		c.complete(j, nil, fmt.Errorf("expect block %d of segment %v again: %w", id.offset, id.replica.seg, atoll.ErrBusy))
		return
	}
	as.unexpected.release(b.vec.Size())
	b.session, b.job, b.deadline = c, j, time.Now().Add(atoll.RequestTimeout)
	whole := as.takeWholeLocked(id)
	if !whole && slices.Contains(as.dropped, id) {
		c.sendReceipt(j.id, receipt{flags: receiptPending | receiptRefused})
	}
	as.mu.Unlock()
	if whole {
		b.deliver()
	}
}

// refused reports whether an earlier part of the batch was not forwarded, which makes this one useless to the next node.
func (as *assembler) refused(p *part) bool {
	as.mu.Lock()
	defer as.mu.Unlock()
	b := as.batches[p.batchID()]
	return b != nil && b.flags&receiptRefused != 0
}

// add keeps a part if it is the next of its batch. Any other is a duplicate, or follows one that was lost.
func (as *assembler) add(from *session, p *part, buf *host.Buffer, refused bool) {
	id := p.batchID()
	as.mu.Lock()
	held, expected := 0, false
	if b, ok := as.batches[id]; ok {
		held, expected = b.vec.Size(), b.job != nil
	}
	if held != p.first*atoll.BlockSize {
		as.mu.Unlock()
		return
	}
	for !expected && !as.unexpected.take(len(buf.Bytes())) {
		if !as.evictLocked(id) {
			as.noteDroppedLocked(id)
			as.mu.Unlock()
			return
		}
	}
	b := as.openLocked(id)
	b.last = time.Now()
	if held == 0 {
		b.first = b.last
	}
	if expected && from != b.session {
		b.session.noteUpstream(p.seg.Copyset, upstream{from.inflow, b.serial})
	}
	if refused {
		b.flags |= receiptRefused
	}
	b.vec.Add(buf, buf.Bytes())
	whole := as.takeWholeLocked(id)
	as.mu.Unlock()
	if whole {
		b.deliver()
	}
}

// evictLocked drops the oldest batch without a job, other than keep. That is usually one whose parts came after its
// sender's fallback. It reports whether there was one.
func (as *assembler) evictLocked(keep batchID) bool {
	var oldest *assembly
	var oldestID batchID
	for id, b := range as.batches {
		evictable := b.job == nil && id != keep
		if evictable && (oldest == nil || b.serial < oldest.serial) {
			oldest, oldestID = b, id
		}
	}
	if oldest == nil {
		return false
	}
	as.unexpected.release(oldest.vec.Size())
	oldest.vec.Release()
	delete(as.batches, oldestID)
	as.noteDroppedLocked(oldestID)
	return true
}

func (as *assembler) noteDroppedLocked(id batchID) {
	if len(as.dropped) == maxDropped {
		as.dropped = as.dropped[1:]
	}
	as.dropped = append(as.dropped, id)
}

func (as *assembler) openLocked(id batchID) *assembly {
	if as.batches == nil {
		as.batches = map[batchID]*assembly{}
	}
	if as.batches[id] == nil {
		as.opened++
		as.batches[id] = &assembly{vec: host.NewVec(), serial: as.opened, deadline: time.Now().Add(chainTimeout)}
	}
	return as.batches[id]
}

// takeWholeLocked reports whether a batch is whole, and then leaves it to the caller.
func (as *assembler) takeWholeLocked(id batchID) bool {
	b := as.batches[id]
	whole := b.job != nil && b.vec.Size() >= b.job.req.count*atoll.BlockSize
	if whole {
		delete(as.batches, id)
	}
	return whole
}

// abandon drops the batches that match, and fails their jobs.
func (as *assembler) abandon(match func(*assembly) bool) {
	var failed []*assembly
	as.mu.Lock()
	for id, b := range as.batches {
		if !match(b) {
			continue
		}
		if b.job == nil {
			as.unexpected.release(b.vec.Size())
		} else {
			failed = append(failed, b)
		}
		b.vec.Release()
		delete(as.batches, id)
	}
	as.mu.Unlock()
	for _, b := range failed {
		b.session.complete(b.job, nil, errIncomplete)
	}
}
