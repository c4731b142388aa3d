package s3

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/locate"
)

// The primary answers another server's large GET with locations, as package locate specifies. It holds the file
// until the gateway has all of it, so that it can send any part itself.

// gatewayIdle is how long a gateway may ask for nothing. It may have several pieces to pass on to a slow client.
const gatewayIdle = 10 * idle

// errGatewayLeft is not logged: the gateway's client has left, or the gateway logs the failure.
var errGatewayLeft = refuse(400, "RequestTimeout", "The gateway takes no more data.")

// firstPiece returns a refusal unless the primary should answer with locations. The next piece begins with a page.
func (q *request) firstPiece(content fileReader) locate.Piece {
	offered := q.peer && q.r.Header.Get(headerLocate) == locate.ALPN
	if !offered || q.handle.Locator == nil || content.size < int64(q.MinReplicaRead) {
		return locate.Piece{}
	}
	return q.locatePiece(q.ctx, content.part(0, q.pieceBytes()-int(content.off%atoll.BlockSize)))
}

// part returns a reader of up to size bytes that begin off bytes further on.
func (f fileReader) part(off int64, size int) *fileReader {
	off = min(off, f.size)
	f.span = span{f.off + off, min(int64(size), f.size-off)}
	return &f
}

func (q *request) locatePiece(ctx context.Context, part *fileReader) locate.Piece {
	p := q.store.Locate(ctx, part.of.Ino, locate.Request{Off: part.off, Size: int(part.size), Flags: locate.KeepAtime}, q.handle.Locator)
	if int64(p.Size) != part.size || q.store.unchanged(part.of) != nil {
		return locate.Piece{}
	}
	return p
}

// sendLocations answers with the first piece, and serves the gateway's requests for the rest. The headers are set.
func (q *request) sendLocations(status int, content fileReader, first locate.Piece) error {
	h, handle := q.w.Header(), locate.NewHandle()
	h.Del("Content-Length")
	h.Set(headerLength, strconv.FormatInt(content.size, 10))
	h.Set(headerLocate, handle.String())
	silence := time.NewTimer(gatewayIdle)
	defer silence.Stop()
	forwards := make(chan locate.Request, 4) // The gateway asks for one range at a time, but may repeat itself.
	defer q.Locations.Register(handle, func(ctx context.Context, r locate.Request) locate.Piece {
		silence.Reset(gatewayIdle)
		if r.Flags != locate.Forward {
			return q.locatePiece(ctx, content.part(r.Off, r.Size))
		}
		select {
		case forwards <- r:
		default:
		}
		return locate.Piece{}
	})()
	q.begin(status)
	err := q.write(first.AppendTo(nil))
	for done := int64(first.Size); err == nil && done < content.size; {
		if http.NewResponseController(q.w).Flush() != nil {
			return errGatewayLeft
		}
		select {
		case r := <-forwards:
			if r.Off >= done {
				done, err = r.Off+int64(r.Size), q.sendPart(content.part(r.Off, r.Size))
				silence.Reset(gatewayIdle)
			}
		case <-silence.C:
			return errGatewayLeft
		case <-q.ctx.Done():
			return errGatewayLeft
		}
	}
	return err
}

func (q *request) sendPart(part *fileReader) error {
	buf, release := q.buffer(part.size)
	defer release()
	return part.copyTo(q.write, buf, 0)
}
