package listen

import (
	"fmt"
	"net"
)

// Loopback reports whether addr can be reached from this machine only.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// PortAfter returns addr with its port raised by n.
func PortAfter(addr string, n int) string {
	hostPart, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	p, err := net.LookupPort("tcp", port)
	if err != nil || p == 0 {
		return net.JoinHostPort(hostPart, "0")
	}
	return net.JoinHostPort(hostPart, fmt.Sprint(p+n))
}
