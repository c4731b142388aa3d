package hosttest

import (
	"io"
	"net"
	"syscall"
)

// Socket is a connection of a Net for code that expects one of the kernel's.
type Socket struct{ *conn }

// NewSocket wraps a connection of a Net.
func NewSocket(c net.Conn) *Socket { return &Socket{conn: c.(*conn)} }

// SyscallConn serves those who ask the kernel whether the peer has hung up. They learn nothing.
func (s *Socket) SyscallConn() (syscall.RawConn, error) {
	if s.Closed() {
		return nil, net.ErrClosed
	}
	return noDescriptor{}, nil
}

// Closed reports whether Close was called.
func (s *Socket) Closed() bool { return isDone(s.closed) }

type noDescriptor struct{}

func (noDescriptor) Control(func(uintptr)) error    { return nil }
func (noDescriptor) Read(func(uintptr) bool) error  { return io.ErrNoProgress }
func (noDescriptor) Write(func(uintptr) bool) error { return io.ErrNoProgress }
