//go:build !linux

package nbd

import (
	"net"
	"sync"
	"sync/atomic"
)

// socket is an accepted connection. Outside Linux it always stays on the runtime's poller, and
// cannot be looked into without reading.
type socket struct {
	net.Conn
	taken   atomic.Uint32 // taken is always 0 here.
	writing sync.Mutex
}

func newSocket(nc net.Conn) *socket { return &socket{Conn: nc} }

func (*socket) kernel() bool     { return false }
func (*socket) off() bool        { return false }
func (*socket) takeOff() bool    { return false }
func (*socket) putBack() bool    { return true }
func (*socket) await(int64) bool { return false }
func (*socket) more() bool       { return true }
func (*socket) left() bool       { return false }
func (s *socket) free()          { _ = s.Close() }

func (s *socket) send(v net.Buffers) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	_, err := v.WriteTo(s.Conn)
	return err
}

func (*socket) progress() (tcpProgress, bool) { return tcpProgress{}, false }
