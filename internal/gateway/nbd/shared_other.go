//go:build !linux

package nbd

// Sharing memory needs Linux's sealed files. Elsewhere no share or loan ever exists, and reads
// go through the socket.

func (*share) free()   {}
func (*loan) release() {}

func (*dialer) borrow() (*loan, error) { return nil, nil }

func (c *conn) optionShare([]byte) error {
	return c.replyError(optShare, repPolicy, "memory is shared only on Linux")
}
