package nbd

import "golang.org/x/sys/unix"

// progress returns the state of the socket's streams, or false if it is closed or not a TCP socket.
// It may be called at any time.
func (s *socket) progress() (p tcpProgress, ok bool) {
	s.mu.Lock() // The lock keeps the descriptor from changing.
	defer s.mu.Unlock()
	sample := func(fd uintptr) {
		queued, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) // Reading this first can only overstate the total.
		if err != nil {
			return
		}
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if ok = err == nil; ok {
			p = tcpProgress{drained: s.consumed.Load() >= info.Bytes_received, acked: info.Bytes_acked, total: info.Bytes_acked + uint64(queued)}
		}
	}
	switch w := s.way.Load(); {
	case s.mu.closed:
	case w.nc == nil:
		sample(uintptr(w.fd))
	case w.raw != nil:
		_ = w.raw.Control(sample) // An error leaves ok false.
	}
	return p, ok
}
