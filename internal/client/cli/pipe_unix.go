//go:build unix

package cli

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Read implements io.Reader.
func (p pipe) Read(b []byte) (int, error) {
	for {
		if err := p.ctx.Err(); err != nil {
			return 0, err
		}
		fds := []unix.PollFd{{Fd: int32(p.f.Fd()), Events: unix.POLLIN}}
		n, err := unix.Poll(fds, 100)
		switch {
		case err == unix.EINTR:
		case err != nil:
			return 0, fmt.Errorf("wait for %s: %w", p.f.Name(), err)
		case n > 0:
			return p.f.Read(b)
		}
	}
}
