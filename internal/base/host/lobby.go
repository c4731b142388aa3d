package host

import (
	"net"
	"slices"
	"sync"
)

// Lobby is where connections wait until it is known who comes. It is bounded: when it is
// full the one that has waited longest is closed, not the newest refused, since strangers
// wait for ever and others for a moment. Its methods may be called concurrently.
type Lobby struct {
	most int
	mu   struct {
		sync.Mutex // held for memory work only
		waiting    []net.Conn
	}
}

// NewLobby returns one for so many connections.
func NewLobby(most int) *Lobby { return &Lobby{most: most} }

// Enter lets a connection wait.
func (l *Lobby) Enter(c net.Conn) {
	l.mu.Lock()
	var out net.Conn
	if len(l.mu.waiting) >= l.most {
		out, l.mu.waiting = l.mu.waiting[0], slices.Delete(l.mu.waiting, 0, 1)
	}
	l.mu.waiting = append(l.mu.waiting, c)
	l.mu.Unlock()
	if out != nil {
		_ = out.Close() // whoever serves it closes it, too
	}
}

// Leave is for a connection that is known now, or closed.
func (l *Lobby) Leave(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.mu.waiting, c); i >= 0 {
		l.mu.waiting = slices.Delete(l.mu.waiting, i, i+1)
	}
}
