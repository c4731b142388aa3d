package nbd

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/host"
)

// loan is the client's side of a share.
type loan struct {
	mem   []byte
	size  int         // of a slot
	free  chan uint16 // slots
	users atomic.Int32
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

// use begins a use and reports whether the memory is still there.
func (l *loan) use() bool {
	for {
		n := l.users.Load()
		if n == 0 {
			return false
		}
		if l.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// release ends one use; the last one unmaps the memory. A nil loan is none.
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

// Fetch returns n bytes from offset off, at most 8 MiB. With DialOptions.Share
// they lie in memory that the server has written itself, if it can and there is
// room. The caller must not change them, and releases them, also after Close.
func (c *Client) Fetch(ctx context.Context, off int64, n int) (*host.Buffer, error) {
	if l := c.p.loan; l != nil && n <= l.size && l.use() {
		select {
		case slot := <-l.free:
			return c.fetchShared(ctx, slot, off, n)
		default:
			l.release()
		}
	}
	b := host.Alloc(n)
	if err := c.ReadAt(ctx, b.Bytes(), off); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

// fetchShared reads into a slot and ends the use of the loan with the buffer's.
// After an error the server may still write there, so the slot is not used again.
func (c *Client) fetchShared(ctx context.Context, slot uint16, off int64, n int) (*host.Buffer, error) {
	l := c.p.loan
	if err := c.call(ctx, header{typ: cmdShared, flags: slot, off: uint64(off), n: uint32(n)}, nil, nil); err != nil {
		l.release()
		return nil, err
	}
	return host.Lent(l.mem[int(slot)*l.size:][:n], func() {
		l.free <- slot
		l.release()
	}), nil
}
