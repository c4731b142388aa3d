package locate

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxLookups is how many requests of one connection run at a time. Further ones are refused.
const maxLookups = 1024

// Source answers the requests for a handle, concurrently. It must not wait if the request has the flag Forward.
type Source func(context.Context, Request) Piece

// Server is the primary's side. The zero Server is ready for use.
type Server struct {
	sources sync.Map // This maps a handle to its Source.
}

// NewHandle returns a handle that no other has.
func NewHandle() (handle atoll.UUID) {
	rand.Read(handle[:])
	return handle
}

// Register has source answer for a handle. withdraw ends that and waits for the running calls. It may be repeated.
func (s *Server) Register(handle atoll.UUID, source Source) (withdraw func()) {
	var calls sync.RWMutex // Each call holds it for reading, and withdraw keeps it.
	s.sources.Store(handle, Source(func(ctx context.Context, r Request) Piece {
		if !calls.TryRLock() {
			return Piece{}
		}
		defer calls.RUnlock()
		return source(ctx, r)
	}))
	return sync.OnceFunc(func() {
		s.sources.Delete(handle)
		calls.Lock()
	})
}

// Serve answers a gateway until the connection or ctx ends. volumes gets the requests that name a volume.
func (s *Server) Serve(ctx context.Context, conn net.Conn, volumes Source) {
	var lookups errgroup.Group
	lookups.SetLimit(maxLookups)
	ctx, cancel := context.WithCancel(ctx)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for in := bufio.NewReader(conn); ; {
		tag, r, err := readRequest(in)
		if err != nil {
			break
		}
		answer := func(p Piece) {
			if send(conn, p.AppendTo(binary.BigEndian.AppendUint64(nil, tag))) != nil {
				cancel()
			}
		}
		lookUp := func() error {
			answer(s.lookUp(ctx, r, volumes))
			return nil
		}
		if r.Flags == Forward { // The gateway has no fallback for this one.
			answer(s.lookUp(ctx, r, volumes))
		} else if !lookups.TryGo(lookUp) {
			answer(Piece{})
		}
	}
	cancel()
	_ = lookups.Wait() // They return no error.
}

func (s *Server) lookUp(ctx context.Context, r Request, volumes Source) Piece {
	ctx, cancel := context.WithTimeout(ctx, answerWait/2)
	defer cancel()
	if r.Volume != 0 && r.Flags != Forward {
		return volumes(ctx, r)
	}
	if source, ok := s.sources.Load(r.Handle); ok {
		return source.(Source)(ctx, r)
	}
	return Piece{}
}

// send writes a message. TLS does not interleave concurrent writes.
func send(conn net.Conn, message []byte) error {
	_ = conn.SetWriteDeadline(time.Now().Add(answerWait)) // The write reports a closed connection.
	_, err := conn.Write(message)
	return err
}
