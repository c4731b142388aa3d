package nbd

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/atoll"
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
}

// newShare makes the memory and the file by which the client reaches it. It can
// neither be written nor cut short there.
func newShare(count *atomic.Int32) (s *share, fd int, err error) {
	if count.Add(1) > maxShares {
		count.Add(-1)
		return nil, -1, fmt.Errorf("share memory with more than %d clients: %w", maxShares, atoll.ErrBusy)
	}
	s = &share{count: count}
	fd, err = unix.MemfdCreate("nbd", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err == nil {
		err = unix.Ftruncate(fd, shareSlots*slotBytes)
	}
	if err == nil {
		s.mem, err = unix.Mmap(fd, 0, shareSlots*slotBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err == nil {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_FUTURE_WRITE|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_SEAL)
	}
	if err != nil {
		s.free()
		if fd >= 0 {
			_ = unix.Close(fd)
		}
		return nil, -1, fmt.Errorf("share memory: %w: %w", err, atoll.ErrUnsupported)
	}
	return s, fd, nil
}

// free gives the memory back; no request uses it any more. A nil share is none.
func (s *share) free() {
	if s == nil {
		return
	}
	if s.mem != nil {
		_ = unix.Munmap(s.mem)
	}
	s.count.Add(-1)
}

// optionShare gives a client of this machine memory to read.
func (c *conn) optionShare(data []byte) error {
	u, ok := c.raw.Conn.(*net.UnixConn)
	switch {
	case len(data) > 0:
		return c.replyError(optShare, repInvalid, "this option takes no data")
	case !ok || c.tls:
		return c.replyError(optShare, repPolicy, "memory is shared over plain Unix sockets only")
	case !c.neg.structured || c.share != nil:
		return c.replyError(optShare, repInvalid, "memory is shared once, after STRUCTURED_REPLY")
	}
	s, fd, err := newShare(&c.s.shares)
	if err != nil {
		return c.replyFailure(optShare, err)
	}
	defer unix.Close(fd)
	c.share = s
	out := appendReply(nil, optShare, repShare, 8)
	out = binary.BigEndian.AppendUint32(out, shareSlots)
	out = binary.BigEndian.AppendUint32(out, slotBytes)
	if n, _, err := u.WriteMsgUnix(out, unix.UnixRights(fd), nil); err != nil || n < len(out) {
		return fmt.Errorf("share memory: %d of %d bytes sent: %w", n, len(out), err)
	}
	return c.reply(optShare, repAck, nil)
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
