package member

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"
)

// filesOut is a listener of a process that has too many files open at first.
type filesOut struct {
	net.Listener
	asked chan struct{}
	done  <-chan struct{}
}

func (s *filesOut) Accept() (net.Conn, error) {
	select {
	case s.asked <- struct{}{}:
		return nil, syscall.EMFILE
	case <-s.done:
		return nil, net.ErrClosed
	}
}

func (s *filesOut) Close() error { return nil }

// The way to the catalog stays open when files run out for a while.
func TestTunnelTooManyFiles(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	l := &filesOut{asked: make(chan struct{}), done: ctx.Done()}
	p := &etcdProxy{l: l, ctx: ctx, cancel: cancel}
	p.wg.Go(p.accept)
	for i := range 2 {
		select {
		case <-l.asked:
		case <-time.After(2 * time.Minute):
			t.Fatalf("asked for clients %d times", i)
		}
	}
	if err := p.close(); err != nil {
		t.Error(err)
	}
}
