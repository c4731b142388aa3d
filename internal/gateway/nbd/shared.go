package nbd

import (
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/budget"
)

// A client of the same machine can have what it reads put into memory that it
// shares with the server, instead of having it copied into a socket and out of
// it again. Of the protocol this is no part; a server that does not know it
// refuses the option, and reads go the usual way.
//
//	option 0x61744f4d, no data, after STRUCTURED_REPLY, over a Unix socket without TLS
//	  reply 0x61744f4d: number of slots (32 bits), bytes of each (32)
//	    and, as ancillary data (SCM_RIGHTS), a file that holds the slots one after another
//	  reply ACK
//	command 0x614f: magic, slot (16 bits, where others have flags), command (16),
//	  cookie (64), offset (64), length (32): read into the slot
//	  reply: a last chunk without data, once the bytes are there, or an error
//
// All numbers are big-endian. The file can be mapped for reading only. A slot
// belongs to the server from the command to its reply.
const (
	optShare  = 0x61744f4d
	repShare  = optShare
	cmdShared = 0x614f

	shareSlots = 16
	slotBytes  = 1 << 20
	// maxShares is how many connections of a server share memory at once.
	maxShares = 4
)

// share is the server's side of memory that a client can read.
type share struct {
	mem   []byte
	busy  [shareSlots]atomic.Bool
	count *atomic.Int32 // of the server's shares
	claim budget.Claim
}

// take turns a request for a read into the share into a READ with its place
// there, which is the request's from now on, and returns what it is refused
// with, or 0.
func (s *share) take(r *request) (code uint32, why string) {
	slot := int(r.flags)
	r.typ, r.flags = cmdRead, 0
	switch {
	case slot >= shareSlots || r.n > slotBytes:
		return errnoInval, "beyond the shared memory"
	case s.busy[slot].Swap(true):
		return errnoInval, "the place in the shared memory is in use"
	}
	r.into, r.busy = s.mem[slot*slotBytes:][:r.n], &s.busy[slot]
	return 0, ""
}

// readShared reads into the share.
func (c *conn) readShared(r *request) {
	if err := c.dev.Read(c.ctx, r.into, int64(r.off)); err != nil {
		c.failWith(r, err, r.off)
		return
	}
	r.heads = appendChunk(r.heads[:0], chunkDone, chunkNone, r.cookie, 0)
	r.head(0)
}
