//go:build linux

package host

import (
	"net"

	"golang.org/x/sys/unix"
)

// maxUnsent is the limit of LimitUnsent.
const maxUnsent = 256 << 10

// LimitUnsent has writes wait while the TCP connection below c holds 256 KiB that its peer has no space for. By
// default each such connection takes 4 MiB of the kernel's memory. Data under way are not limited, so neither is speed.
func LimitUnsent(c net.Conn) {
	for {
		switch t := c.(type) {
		case *Batched:
			c = t.Conn
		case interface{ NetConn() net.Conn }:
			c = t.NetConn()
		default:
			onSocket(c, func(fd int) { _ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) })
			return
		}
	}
}
