package resp

import (
	"bufio"
	"context"
	"io"
	"math"
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/mux"
)

// At the primary, each stream of a gateway's link is a conn. It differs from a client with a socket
// only in the methods of this file.

// noSocket is the descriptor of a stream's conn. System calls refuse it. Negative ones mark scripts.
const noSocket = math.MaxInt32

// acceptLink answers a gateway's offer of a link. The gateway sends nothing more before that.
func acceptLink(r *bufio.Reader, w io.Writer) error {
	_, err := r.Discard(len(muxProbe))
	if err == nil {
		_, err = io.WriteString(w, muxAccepted)
	}
	return err
}

// serveLink serves a gateway's sessions until their link ends.
func (s *Server) serveLink(nc net.Conn) {
	link := mux.New(nc, mux.Options{Notify: s.l.dispatch, Accept: func(stream *mux.Stream, greeting []byte) bool {
		g, err := parseGuest(greeting)
		if err != nil || s.running.Err() != nil {
			return false
		}
		c := s.newConn(noSocket, nc, &g, nil)
		c.muxed = stream
		return s.postConn(c)
	}})
	defer context.AfterFunc(s.serving, func() { link.Shutdown(stopPatience) })()
	s.log.Debug("link from a gateway ended", "err", link.Run())
}

// key returns the connection's key in loop.conns.
func (c *conn) key() int {
	if c.muxed != nil {
		return -int(c.id)
	}
	return c.fd
}

// watchTransport has the loop call ready whenever the socket or stream changes.
func (c *conn) watchTransport() error {
	if c.muxed != nil {
		c.muxed.Watch(c.streamReady)
		c.half = c.muxed.Finished()
		return nil
	}
	return c.l.poller.Watch(c.fd, c.age)
}

func (c *conn) streamReady() {
	events := uint32(unix.EPOLLIN | unix.EPOLLOUT)
	if c.muxed.Finished() {
		events |= unix.EPOLLRDHUP
	}
	if !c.closed {
		c.ready(events)
		c.l.overlapFullRound()
	}
}

// readTransport reads as from a socket that does not block.
func (c *conn) readTransport(p []byte) (int, syscall.Errno) {
	if c.muxed == nil {
		return c.l.poller.Read(c.fd, p)
	}
	n, err := c.muxed.TryRead(p, c.expectedInput())
	if n == 0 && err == nil {
		return 0, syscall.EAGAIN
	}
	return n, 0
}

// expectedInput returns how much of the current argument is still to come and has memory claimed for it.
func (c *conn) expectedInput() int {
	p := &c.parser
	if p.left == 0 {
		return 0
	}
	return min(p.pos+p.bulk, int(c.mem.claim.Held()/inputCopies)) - len(p.rest)
}

// writeTransport writes as to a socket that does not block.
func (c *conn) writeTransport(p []byte) (int, syscall.Errno) {
	if c.muxed == nil {
		return c.l.poller.Write(c.fd, p)
	}
	n, err := c.muxed.TryWrite(p)
	switch {
	case err != nil:
		return 0, syscall.EPIPE
	case n == 0:
		return 0, syscall.EAGAIN
	}
	c.l.flushLater(c.muxed.Link())
	return n, 0
}

// shutdownTransport ends the output. It ignores errors, because closeTransport follows in any case.
func (c *conn) shutdownTransport() {
	if c.muxed != nil {
		_ = c.muxed.CloseWrite()
	} else {
		c.l.poller.CloseWrite(c.fd)
	}
}

// closeTransport closes the socket or stream, and ends the calls of ready.
func (c *conn) closeTransport() {
	if c.muxed != nil {
		c.muxed.Watch(nil)
		_ = c.muxed.Close()
	} else {
		c.l.poller.CloseSocket(c.fd)
	}
}
