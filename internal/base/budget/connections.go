package budget

const (
	// SocketBytes is about what the kernel buffers for a connection whose request is running.
	SocketBytes = 128 << 10
	// requestBytes allows for a running HTTP request with its small buffers and its socket.
	requestBytes = 128<<10 + SocketBytes
	// connectionBytes allows for an HTTP connection that is idle or waits, with TLS and its goroutines.
	connectionBytes = 64 << 10
)

// MaxRequests returns how many HTTP requests may run at once.
func (p *Pool) MaxRequests() int { return int(usable(max(p.memory, MinMemory)) / 2 / requestBytes) }

// MaxConnections returns how many connections a port for HTTP may have.
func (p *Pool) MaxConnections() int {
	return int(usable(max(p.memory, MinMemory)) / 2 / connectionBytes)
}
