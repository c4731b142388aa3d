package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/locate"
)

const (
	// piecesAhead is how many pieces of a GET are in memory at a time, so that disks and links work together.
	piecesAhead = 3
	// After a failure the primary sends minForwarded pieces, and twice as many after each further one in a row.
	minForwarded, maxForwarded = 4, 256
)

// errNotFetched means that the answer has not begun, and that the primary must be asked for the content itself.
var errNotFetched = errors.New("replica not read")

// pieceBytes returns how much of an object is located at once.
func (g *Gateway) pieceBytes() int { return min(4*locate.BufferSize(0, g.MinReplicaRead), largeBuffer) }

// locatedGet is the gateway's side of a GET that the primary has answered with locations.
type locatedGet struct {
	q         *request
	body      io.ReadCloser
	handle    atoll.UUID
	off, size int64 // The client has got the content before off.
	buffers   [][]byte
}

// relayLocated answers with data from replicas.
func (q *request) relayLocated(resp *http.Response) error {
	size, badSize := strconv.ParseInt(resp.Header.Get(headerLength), 10, 64)
	g := &locatedGet{q: q, body: resp.Body, size: size}
	first, err := locate.ReadPiece(g)
	if errors.Join(err, badSize, g.handle.UnmarshalText([]byte(resp.Header.Get(headerLocate)))) != nil {
		return errNotFetched
	}
	total := int64(first.Skip) + size
	want := locate.BufferSize(0, int(min(total, int64(q.pieceBytes()))))
	for len(g.buffers) < piecesAhead && int64(len(g.buffers)*want) < total {
		buf, release := q.buffer(int64(want))
		defer release()
		if len(buf) < want { // Memory is short.
			break
		}
		g.buffers = append(g.buffers, buf)
		if q.Memory.Used() > q.Memory.Limit()/4 { // Other requests need their first buffer more.
			break
		}
	}
	more := int64(first.Size) < size
	if more && q.handle.Replicas.Connect(q.ctx) != nil {
		return errNotFetched
	}
	if g.buffers == nil || !q.handle.Replicas.Fetch(q.ctx, first, g.buffers[0]) {
		return errNotFetched
	}
	resp.Header.Set("Content-Length", strconv.FormatInt(size, 10))
	q.beginAs(resp)
	if err := g.send(g.buffers[0][first.Skip:][:first.Size]); err != nil {
		return err
	}
	if more {
		return g.sendRest()
	}
	g.drain()
	return nil
}

// Read reads the primary's answer, and fails if that stalls.
func (g *locatedGet) Read(p []byte) (int, error) {
	defer time.AfterFunc(idle, func() { _ = g.body.Close() }).Stop()
	return g.body.Read(p)
}

func (g *locatedGet) send(fetched []byte) error {
	g.q.metrics.replicaRead.Add(float64(len(fetched)))
	g.off += int64(len(fetched))
	return g.q.write(fetched)
}

// sendRest sends all after the first piece, and lets the primary release the file.
func (g *locatedGet) sendRest() error {
	for pieces := minForwarded; g.off < g.size; pieces = min(2*pieces, maxForwarded) {
		from := g.off
		if err := g.sendFromReplicas(); err != nil {
			return err
		}
		if g.off > from {
			pieces = minForwarded
		}
		if err := g.sendFromPrimary(min(int64(pieces*g.q.pieceBytes()), g.size-g.off)); err != nil {
			return err
		}
	}
	return nil
}

// sendFromReplicas sends pieces up to the content's end, or to one that cannot be read.
func (g *locatedGet) sendFromReplicas() error {
	var reads sync.WaitGroup
	defer reads.Wait()
	ctx, cancel := context.WithCancel(g.q.ctx)
	defer cancel()
	next, results := g.off, make([]chan []byte, len(g.buffers))
	start := func(slot int) {
		r := locate.Request{Handle: g.handle, Off: next, Size: int(min(int64(g.q.pieceBytes()), g.size-next))}
		next += int64(r.Size)
		if r.Size > 0 {
			reads.Go(func() { results[slot] <- g.fetch(ctx, r, g.buffers[slot]) })
		}
	}
	for slot := range results {
		results[slot] = make(chan []byte, 1)
		start(slot)
	}
	for slot := 0; g.off < g.size; slot = (slot + 1) % len(results) {
		fetched := <-results[slot]
		if fetched == nil {
			break
		}
		if err := g.send(fetched); err != nil {
			return err
		}
		start(slot)
	}
	return nil
}

// fetch returns the bytes of a request, which lie in buf, or nil.
func (g *locatedGet) fetch(ctx context.Context, r locate.Request, buf []byte) []byte {
	p, ok := g.q.handle.Replicas.Read(ctx, r, buf)
	if !ok || p.Size != r.Size {
		return nil
	}
	return buf[p.Skip:][:p.Size]
}

// sendFromPrimary has the primary send the next bytes. Asking for none at the content's end only ends its answer.
func (g *locatedGet) sendFromPrimary(size int64) error {
	q, buf := g.q, g.buffers[0]
	g.flush()
	err := q.handle.Replicas.Forward(q.ctx, g.handle, g.off, int(size))
	for end := g.off + size; err == nil && g.off < end; {
		var n int
		n, err = g.Read(buf[:min(int64(len(buf)), end-g.off)])
		if err := q.write(buf[:n]); err != nil {
			return err
		}
		g.off += int64(n)
	}
	switch {
	case err != nil && g.off < g.size:
		return q.lostPrimary(err)
	case err == nil && g.off == g.size:
		g.drain()
	}
	return nil
}

// drain reads the end of the primary's answer, so that the connection can be reused.
func (g *locatedGet) drain() {
	g.flush()
	_, _ = g.Read(make([]byte, 1)) // The client needs nothing more.
}

// flush keeps the client from waiting for the primary.
func (g *locatedGet) flush() {
	_ = http.NewResponseController(g.q.w).Flush() // The next write reports a dead connection.
}
