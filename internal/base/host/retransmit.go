//go:build linux

package host

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// TCP doubles the pause between retransmissions up to two minutes. So after a partition, a
// connection can stay silent for as long again as the partition lasted.

const (
	// maxRetransmitPause is the limit of LimitBackoff. The kernel gives up after 15
	// retransmissions, which then take about 40 s: longer than keepalive waits.
	maxRetransmitPause = 3 * time.Second
	// backedOff is the number of unanswered retransmissions after which the next is more
	// than a second away.
	backedOff = 3
)

// LimitBackoff has a TCP connection retransmit at least every three seconds. It does nothing
// for other connections, or before Linux 6.15.
func LimitBackoff(c net.Conn) {
	onSocket(c, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_RTO_MAX_MS, int(maxRetransmitPause.Milliseconds()))
	})
}

// BackedOff reports whether c is an open TCP connection whose last retransmissions were all
// lost. A peer that is only slow or stopped does not cause that, as its kernel answers.
func BackedOff(c net.Conn) (is bool) {
	onSocket(c, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		is = err == nil && info.State != unix.BPF_TCP_CLOSE && info.Retransmits >= backedOff
	})
	return is
}

// onSocket calls fn with the descriptor of c, if it has one and is open.
func onSocket(c net.Conn, fn func(fd int)) {
	if s, ok := c.(syscall.Conn); ok {
		if raw, err := s.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { fn(int(fd)) })
		}
	}
}
