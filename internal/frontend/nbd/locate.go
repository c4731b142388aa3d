package nbd

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/export"
	"github.com/atollstore/atoll/internal/mediaset"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// serveLocations answers another server's requests for locations until the connection or ctx ends.
func (s *Frontend) serveLocations(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	state := conn.(*tls.Conn).ConnectionState()
	origin := mediaset.Origin(&state)
	var answer []byte
	for {
		r, err := readLocateRequest(conn)
		if err != nil {
			return
		}
		limited, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
		found, _ := s.cfg.Volumes.Locate(limited, origin, r) // A refusal has no extents.
		cancel()
		answer = found.AppendTo(answer[:0])
		_ = conn.SetWriteDeadline(time.Now().Add(atoll.RequestTimeout)) // The write reports a closed connection.
		if _, err := conn.Write(answer); err != nil {
			return
		}
	}
}

// locator is a gateway's connection for locations. Each caller reads its own answer, in the order of the requests.
type locator struct {
	conn    net.Conn
	failed  chan struct{} // Closing this channel has conn closed.
	sending sync.Mutex
	last    chan error // This gets the outcome of the latest request. It is nil before the first.
}

// locate makes one request. After an error all later ones fail too, since their answers cannot be told apart.
func (l *locator) locate(r export.LocateRequest) (found volume.Located, err error) {
	deadline, outcome := time.Now().Add(atoll.RequestTimeout), make(chan error, 1)
	defer func() { outcome <- err }()
	l.sending.Lock()
	previous := l.last
	l.last = outcome
	_ = l.conn.SetWriteDeadline(deadline) // The write reports a closed connection.
	_, err = l.conn.Write(appendLocateRequest(make([]byte, 0, locateRequestBytes), r))
	l.sending.Unlock()
	if err == nil && previous != nil {
		err = <-previous
	}
	if err == nil {
		err = l.conn.SetReadDeadline(deadline)
	}
	if err != nil {
		return found, err
	}
	return volume.ReadLocated(l.conn, r.Pages)
}
