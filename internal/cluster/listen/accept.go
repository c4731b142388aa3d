package listen

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// acceptRetry is the pause after a failed accept, such as for lack of file descriptors.
const acceptRetry = 50 * time.Millisecond

// handshake identifies the protocol or the peer of a new connection, and returns the
// connection to use from then on. It ends with ctx.
type handshake struct {
	run        func(ctx context.Context, c net.Conn) (net.Conn, error) // run is nil if there is no handshake.
	timeout    time.Duration
	maxPending int // Beyond maxPending, the oldest handshake is closed, because real clients are quick.
}

// acceptor is the accept loop of a socket.
type acceptor struct {
	socket net.Listener
	log    *slog.Logger
	ctx    context.Context // close cancels this context.
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newAcceptor(socket net.Listener, log *slog.Logger) *acceptor {
	a := &acceptor{socket: socket, log: log}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	return a
}

// start calls serve with each connection that passes the handshake, in a goroutine of its own.
// Without a handshake it calls serve in the loop.
func (a *acceptor) start(h handshake, serve func(context.Context, net.Conn)) {
	pending := host.NewLobby(h.maxPending)
	a.wg.Go(func() {
		for c := a.accept(); c != nil; c = a.accept() {
			if h.run == nil {
				serve(a.ctx, c)
				continue
			}
			pending.Enter(c)
			a.wg.Go(func() {
				ctx, cancel := context.WithTimeout(a.ctx, h.timeout)
				ready, err := h.run(ctx, c)
				cancel()
				pending.Leave(c)
				if err != nil {
					_ = c.Close()
					return
				}
				serve(a.ctx, ready)
			})
		}
	})
}

// accept returns the next connection, or nil when the socket is closed.
func (a *acceptor) accept() net.Conn {
	for failed := false; ; failed = true {
		c, err := a.socket.Accept()
		if err == nil {
			host.ProbePeer(c)
			return c
		}
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if !failed {
			a.log.Warn("accept failed; retrying", "addr", a.socket.Addr().String(), "err", err)
		}
		if retry.Sleep(a.ctx, acceptRetry) != nil {
			return nil
		}
	}
}

// close ends the loop and the handshakes, and waits for the calls of serve. It may be repeated.
func (a *acceptor) close() error {
	a.cancel()
	err := a.socket.Close()
	a.wg.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
