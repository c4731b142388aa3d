package nbd

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// newShare makes shared memory and the file by which the client reaches it. The client can neither write nor truncate
// the file.
func newShare(count *atomic.Int32, memory *budget.Share) (s *share, fd int, err error) {
	if count.Add(1) > maxShares {
		count.Add(-1)
		return nil, -1, fmt.Errorf("share memory with more than %d clients: %w", maxShares, atoll.ErrBusy)
	}
	s = &share{count: count, claim: memory.Claim()}
	if !s.claim.TryWithin(shareSlots * slotBytes) {
		s.free()
		return nil, -1, fmt.Errorf("share memory: the server has none to spare: %w", atoll.ErrBusy)
	}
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

// free gives the memory back; no request uses it any more. The receiver may be nil.
func (s *share) free() {
	if s == nil {
		return
	}
	if s.mem != nil {
		_ = unix.Munmap(s.mem)
	}
	s.claim.Release()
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
	s, fd, err := newShare(&c.s.shares, c.s.o.Memory.Share(budget.NBDShared))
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

// newLoan maps what the server shares.
func newLoan(fd, slots, size int) (*loan, error) {
	var st unix.Stat_t
	seals, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0)
	if err == nil {
		err = unix.Fstat(fd, &st)
	}
	if err != nil || slots < 1 || slots > 1<<12 || size < 1 || size > maxPayload || seals&unix.F_SEAL_SHRINK == 0 || st.Size < int64(slots)*int64(size) {
		return nil, fmt.Errorf("server shares %d × %d bytes in a file of %d: %w", slots, size, st.Size, atoll.ErrInvalid)
	}
	l := &loan{size: size, free: make(chan uint16, slots)}
	if l.mem, err = unix.Mmap(fd, 0, slots*size, unix.PROT_READ, unix.MAP_SHARED); err != nil {
		return nil, fmt.Errorf("map the server's memory: %w", err)
	}
	for i := range slots {
		l.free <- uint16(i)
	}
	l.users.Store(1)
	return l, nil
}

// release ends one use; the last one unmaps the memory. The receiver may be nil.
func (l *loan) release() {
	if l != nil && l.users.Add(-1) == 0 {
		_ = unix.Munmap(l.mem)
	}
}

// borrow asks the server to share memory. It returns nil if the server does not.
func (d *dialer) borrow() (l *loan, err error) {
	u, ok := d.nc.(*net.UnixConn)
	if !ok {
		return nil, nil
	}
	from := &rightsReader{conn: u, fd: -1}
	defer from.close()
	_, err = d.askFrom(from, optShare, nil, func(rep uint32, data []byte) (err error) {
		if rep != repShare || len(data) != 8 || from.fd < 0 || l != nil {
			return fmt.Errorf("malformed offer of memory: %w", atoll.ErrInvalid)
		}
		l, err = newLoan(from.fd, int(binary.BigEndian.Uint32(data)), int(binary.BigEndian.Uint32(data[4:])))
		return err
	})
	if err != nil {
		l.release()
		return nil, err
	}
	return l, nil
}

// rightsReader reads from a socket and keeps the file that comes along.
type rightsReader struct {
	conn *net.UnixConn
	fd   int
}

func (r *rightsReader) Read(p []byte) (int, error) {
	oob := make([]byte, unix.CmsgSpace(4))
	n, k, _, _, err := r.conn.ReadMsgUnix(p, oob)
	if err == nil && n == 0 && len(p) > 0 {
		return 0, io.EOF
	}
	list, _ := unix.ParseSocketControlMessage(oob[:k])
	for i := range list {
		fds, _ := unix.ParseUnixRights(&list[i])
		for _, fd := range fds {
			r.close()
			r.fd = fd
		}
	}
	return n, err
}

func (r *rightsReader) close() {
	if r.fd >= 0 {
		_ = unix.Close(r.fd)
		r.fd = -1
	}
}
