package listen

import (
	"fmt"
	"net"
)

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
