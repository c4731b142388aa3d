package s3

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
)

// A large GET at another server takes only the locations of the data from the primary, and the data from its
// own replica. The primary holds the file until the last piece is confirmed, so it can
// send the content itself after any failure. The connection serves no further request.

const (
	// minReplicaRead is the size from which this saves more than a new connection costs.
	minReplicaRead = 4 << 20
	// replicaWait bounds the read of one piece, unless the local disk hangs in the middle of it.
	replicaWait = 5 * time.Second
)

// errGatewayLeft is not logged: the gateway's client has left, or the gateway logs the failure.
var errGatewayLeft = refuse(400, "RequestTimeout", "The gateway takes no more data.")

// firstPiece returns an empty piece unless the primary should answer with locations.
func (q *request) firstPiece(content *fileReader) piece {
	if !q.peer || q.r.Header.Get(headerLocate) != locateProtocol || q.visit.Locator == nil || content.size < minReplicaRead {
		return piece{}
	}
	return q.locate(content)
}

// locate returns the piece at which content stands. It is empty if only a read can get the data, or tell what has failed.
func (q *request) locate(content *fileReader) piece {
	p := piece{skip: int(content.off % atoll.BlockSize)}
	p.size = int(min(content.size, int64(maxPiecePages*atoll.BlockSize-p.skip)))
	p.runs = q.store.Locate(q.ctx, content.of.Ino, content.off/atoll.BlockSize, int64(p.pages()), maxPieceRuns, q.visit.Locator)
	if p.runs == nil || q.store.unchanged(content.of) != nil {
		return piece{}
	}
	return p
}

// sendPieces is the primary's side. The answer's headers are set.
func (q *request) sendPieces(status int, content *fileReader, p piece) error {
	h := q.w.Header()
	h.Set(headerStatus, strconv.Itoa(status))
	h.Set("Connection", "Upgrade")
	h.Set("Upgrade", locateProtocol)
	conn, buffered, err := http.NewResponseController(q.w).Hijack()
	if q.status = status; err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(q.ctx, func() { _ = conn.Close() })()
	send := func(data []byte) error {
		_ = conn.SetDeadline(time.Now().Add(2 * idle)) // The gateway gives its client half of that. The calls report a dead connection.
		_, _ = buffered.Write(data)                    // Flush reports the error.
		if buffered.Flush() != nil {
			return errGatewayLeft
		}
		return nil
	}
	_, _ = buffered.WriteString("HTTP/1.1 101 Switching Protocols\r\n")
	_ = h.Write(buffered) // The first send reports the error.
	_, _ = buffered.WriteString("\r\n")
	for ; ; p = q.locate(content) {
		if err := send(p.encode()); err != nil {
			return err
		}
		if p.runs == nil {
			break
		}
		reply, err := buffered.ReadByte()
		if err != nil {
			return errGatewayLeft
		}
		if reply != nextPiece {
			break
		}
		if content.skip(p.size); content.size == 0 {
			return nil
		}
	}
	buf, release := q.buffer(content.size)
	defer release()
	if err := content.copyTo(send, buf, 0); err != nil {
		return err
	}
	// The gateway closes first. Linux drops the unsent bytes of a closed socket after seconds, if a slow client holds them up.
	_, _ = buffered.ReadByte()
	return nil
}

// relayPieces is the gateway's side. The answer has begun, and conn is the connection below resp.
func (q *request) relayPieces(resp *http.Response, conn net.Conn) error {
	defer context.AfterFunc(q.ctx, func() { _ = conn.Close() })()
	left, err := strconv.ParseInt(resp.Header.Get("Content-Length"), 10, 64)
	if err != nil {
		return err
	}
	buf, release := q.buffer(largeBuffer)
	defer release()
	in := bufio.NewReader(patientReader{resp.Body, conn})
	for left > 0 {
		p, err := readPiece(in)
		if err != nil {
			return q.lostPrimary(err)
		}
		if p.runs == nil {
			break
		}
		reply := byte(nextPiece)
		if !q.readReplica(p, buf) {
			reply = streamRest
		}
		_ = conn.SetWriteDeadline(time.Now().Add(idle)) // The write reports a dead connection.
		if _, err := conn.Write([]byte{reply}); err != nil {
			return q.lostPrimary(err)
		}
		if reply == streamRest {
			break
		}
		q.metrics.replicaRead.Add(float64(p.size))
		if err := q.write(buf[p.skip:][:p.size]); err != nil {
			return err
		}
		left -= int64(p.size)
	}
	for left > 0 {
		n, err := in.Read(buf[:min(left, int64(len(buf)))])
		if err != nil {
			return q.lostPrimary(err)
		}
		if err := q.write(buf[:n]); err != nil {
			return err
		}
		left -= int64(n)
	}
	return nil
}

// readReplica tries to read the pages of a piece into buf, and reports whether it has.
func (q *request) readReplica(p piece, buf []byte) bool {
	if len(buf) < p.pages()*atoll.BlockSize { // Memory is short.
		return false
	}
	ctx, cancel := context.WithTimeout(q.ctx, replicaWait)
	defer cancel()
	for _, r := range p.runs {
		size := len(r.Checks) * atoll.BlockSize
		if err := r.Read(ctx, q.Nodes, buf[:size], r.At); err != nil {
			q.Log.DebugContext(q.ctx, "replica not read; the primary sends the rest", "id", q.id, "err", err)
			return false
		}
		buf = buf[size:]
	}
	return true
}

// patientReader gives each read from a connection the time idle.
type patientReader struct {
	io.Reader
	conn net.Conn
}

// Read implements io.Reader.
func (r patientReader) Read(p []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(idle)); err != nil {
		return 0, err
	}
	return r.Reader.Read(p)
}
