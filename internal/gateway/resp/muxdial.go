package resp

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/mux"
)

// A gateway forwards the sessions of all its clients to a primary as streams of one link. It offers the
// link on a connection with the ALPN name atoll-redis/1:
//
//	gateway  {"user":"root","db":"db0","proto":2,"mux":1} LF PING CR LF
//	primary  +MUX CR LF, and frames of that version from then on
//
// A stream's greeting is the same JSON object without "mux", and with the client's address in "addr".
// Its data are requests and replies in Redis's protocol.

const (
	muxProbe    = "PING\r\n"
	muxAccepted = "+MUX\r\n"
	// muxTimeout limits the wait for a primary to accept a link or a stream.
	muxTimeout = 10 * time.Second
	// streamReadSize is small, because a stream has a buffer of its own.
	streamReadSize = 4 << 10
)

// muxPool has this gateway's links to primaries.
type muxPool struct {
	mu    sync.Mutex
	dials map[string]*muxDial // The key is Elsewhere.Server.
}

// muxDial is an attempt to start a link.
type muxDial struct {
	done chan struct{} // done is closed when the other fields are set.
	link *mux.Link
	err  error
}

// beginSession begins a client's session at a primary, on the shared link if there can be one.
func (s *Server) beginSession(ctx context.Context, primary *Elsewhere, g guest) (*far, error) {
	if !g.shared || primary.Server == "" {
		return primary.begin(ctx, g)
	}
	d := s.linkTo(primary, g)
	switch {
	case !closedInTime(ctx, d.done):
		return nil, fmt.Errorf("connect to the primary: %w", context.Cause(ctx))
	case d.err != nil:
		return nil, d.err
	}
	stream, err := openStream(ctx, d.link, g)
	if err != nil {
		return nil, err
	}
	f := &far{primary: primary, nc: stream, stream: stream, r: bufio.NewReaderSize(stream, streamReadSize)}
	if g.tracking != nil {
		err = f.beginTracking(ctx, g.tracking)
	}
	return f, err
}

// openStream retires a link that stays silent, so that the next attempt makes a new connection.
func openStream(ctx context.Context, link *mux.Link, g guest) (*mux.Stream, error) {
	greeting, err := json.Marshal(g)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, muxTimeout)
	defer cancel()
	stream, err := link.Open(ctx, greeting)
	if errors.Is(err, context.DeadlineExceeded) {
		link.Retire()
	}
	return stream, err
}

// linkTo returns the current attempt to reach a server, and starts one if the last has failed.
func (s *Server) linkTo(primary *Elsewhere, g guest) *muxDial {
	p := &s.muxPool
	p.mu.Lock()
	defer p.mu.Unlock()
	if d := p.dials[primary.Server]; d != nil {
		if _, usable := d.state(); usable {
			return d
		}
	}
	d := &muxDial{done: make(chan struct{})}
	p.dials[primary.Server] = d
	s.wg.Go(func() {
		d.link, d.err = s.offerLink(primary, g)
		close(d.done)
		if d.link != nil {
			defer context.AfterFunc(s.serving, d.link.Close)()
			s.log.Debug("link to a primary ended", "err", d.link.Run())
		}
	})
	return d
}

// offerLink connects to a server.
func (s *Server) offerLink(primary *Elsewhere, g guest) (*mux.Link, error) {
	ctx, cancel := context.WithTimeout(s.serving, muxTimeout)
	defer cancel()
	nc, err := primary.connect(ctx, guest{User: g.User, DB: g.DB, Proto: 2, Mux: mux.Version})
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	answer := make([]byte, len(muxAccepted))
	if _, err = io.WriteString(nc, muxProbe); err == nil {
		_, err = io.ReadFull(nc, answer)
	}
	if string(answer) == muxAccepted {
		return mux.New(nc, mux.Options{Notify: s.l.dispatch}), nil
	}
	_ = nc.Close()
	if err == nil {
		err = fmt.Errorf("the answer is %q: %w", answer, atoll.ErrUnavailable)
	}
	return nil, fmt.Errorf("offer a link to the primary: %w", err)
}

// state reports whether sessions depend on the attempt, and whether more may.
func (d *muxDial) state() (used, usable bool) {
	select {
	case <-d.done:
	default:
		return true, true
	}
	if d.link == nil {
		return false, false
	}
	streams, usable := d.link.State()
	return streams > 0, usable
}

// reap ends the links that have no sessions.
func (p *muxPool) reap() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for server, d := range p.dials {
		if used, _ := d.state(); used {
			continue
		}
		delete(p.dials, server)
		if d.link != nil {
			d.link.Retire()
			if used, _ := d.state(); !used { // A session may have begun just before Retire.
				d.link.Shutdown(muxTimeout)
			}
		}
	}
}
