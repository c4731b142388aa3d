package locate

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// answerWait is how long a primary may take to answer before its connection is closed.
const answerWait = atoll.RequestTimeout

var errDisconnected = fmt.Errorf("ask the primary for locations: %w", atoll.ErrUnreachable)

// Dialer connects to a primary's Server, within a deadline of its own.
type Dialer func(context.Context) (net.Conn, error)

// Client is the gateway's side. It keeps one connection to each primary.
type Client struct {
	nodes *stream.Nodes
	log   *slog.Logger
	wg    sync.WaitGroup

	mu    sync.Mutex
	conns map[atoll.UUID]*connection // The key is the primary's process. The map is nil after Close.
}

// NewClient returns a client that reads replicas through nodes.
func NewClient(nodes *stream.Nodes, log *slog.Logger) *Client {
	return &Client{nodes: nodes, log: log, conns: map[atoll.UUID]*connection{}}
}

// Close ends all connections.
func (c *Client) Close() error {
	c.mu.Lock()
	for _, conn := range c.conns {
		conn.end()
	}
	c.conns = nil
	c.mu.Unlock()
	c.wg.Wait()
	return nil
}

// connection carries the concurrent requests to one primary.
type connection struct {
	conn    net.Conn
	dialed  chan struct{} // dialed is closed once conn is set.
	end     context.CancelFunc
	ended   chan struct{} // ended is closed once the Client has forgotten the connection.
	lastTag atomic.Uint64
	calls   sync.Map // This maps a tag to the chan Piece of its caller.
}

// connectionTo returns a connection that may still be dialing, or nil after Close.
func (c *Client) connectionTo(process atoll.UUID, dial Dialer) *connection {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns == nil || c.conns[process] != nil {
		return c.conns[process]
	}
	ctx, end := context.WithCancel(context.Background())
	conn := &connection{dialed: make(chan struct{}), end: end, ended: make(chan struct{})}
	c.conns[process] = conn
	c.wg.Go(func() {
		err := conn.run(ctx, dial)
		end()
		c.log.Debug("connection for locations ended", "err", err)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.conns, process)
		close(conn.ended)
	})
	return conn
}

// run dials, and delivers answers until an error.
func (c *connection) run(ctx context.Context, dial Dialer) (err error) {
	if c.conn, err = dial(ctx); err != nil {
		return err
	}
	defer c.conn.Close()
	defer context.AfterFunc(ctx, func() { _ = c.conn.Close() })()
	close(c.dialed)
	for in := bufio.NewReader(c.conn); ; {
		var tag uint64
		if err := binary.Read(in, binary.BigEndian, &tag); err != nil {
			return err
		}
		p, err := ReadPiece(in)
		if err != nil {
			return err
		}
		if caller, ok := c.calls.LoadAndDelete(tag); ok {
			caller.(chan Piece) <- p
		}
	}
}

// await waits until the connection, which may be nil, is dialed.
func (c *connection) await(ctx context.Context) error {
	if c == nil {
		return errDisconnected
	}
	select {
	case <-c.dialed:
		return nil
	case <-c.ended:
		return errDisconnected
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (c *connection) call(ctx context.Context, r Request) (Piece, error) {
	if err := c.await(ctx); err != nil {
		return Piece{}, err
	}
	tag, answer := c.lastTag.Add(1), make(chan Piece, 1)
	c.calls.Store(tag, answer)
	defer c.calls.Delete(tag)
	defer time.AfterFunc(answerWait, c.end).Stop()
	if send(c.conn, r.encode(tag)) != nil {
		c.end()
	}
	select {
	case p := <-answer:
		return p, nil
	case <-c.ended:
		return Piece{}, errDisconnected
	case <-ctx.Done():
		return Piece{}, ctx.Err()
	}
}
