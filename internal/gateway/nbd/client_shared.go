package nbd

import (
	"context"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/host"
)

// loan is the client's side of a share.
type loan struct {
	mem   []byte
	size  int         // of a slot
	free  chan uint16 // slots
	users atomic.Int32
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
