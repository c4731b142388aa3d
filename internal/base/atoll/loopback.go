package atoll

import "net"

// Loopback reports whether a host, with or without a port, can be reached from this machine only. It resolves no names.
func Loopback(addr string) bool {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		addr = host
	}
	return addr == "localhost" || net.ParseIP(addr).IsLoopback()
}
