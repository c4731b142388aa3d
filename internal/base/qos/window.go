package qos

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// These sizes are in blocks.
const (
	// A peer's window begins at firstPeerWindow, and stays between the other two.
	minPeerWindow   = 512
	firstPeerWindow = 2 << 10
	maxPeerWindow   = 8 << 10
	// overdraft is the size of two of the largest batches; see mayGo.
	overdraft = 1 << 10
	// A sender needs no turn for up to smallLoad in flight, so that small writes do not queue behind large ones.
	smallLoad = 16
)

// peerDelay is how long a batch may take before its peer's window shrinks. It keeps queues far shorter than any timeout.
const peerDelay = 500 * time.Millisecond

// Windows bounds the blocks that all senders of a process have in flight to each peer. A peer is whatever requests
// queue for: another server, or a local disk. The zero value is ready. Times are on any clock that all senders share.
type Windows struct {
	mu      sync.Mutex // mu guards the fields below, those of each Window, and those of senders that say so.
	peers   map[string]*Window
	waiting []*Sender
}

// Window is the bound of one peer. It follows the peer's speed, and can be exceeded by overdraft and one batch.
type Window struct {
	windows     *Windows
	used, limit int
	offered     atomic.Int64  // The peer has memory for this many blocks, or has not said if it is 0.
	answered    time.Duration // The peer last answered a large batch at this time.
}

// Of returns the window of the peer with a name.
func (ws *Windows) Of(peer string) *Window {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.peers == nil {
		ws.peers = map[string]*Window{}
	}
	if ws.peers[peer] == nil {
		ws.peers[peer] = &Window{windows: ws, limit: firstPeerWindow}
	}
	return ws.peers[peer]
}

// Offer bounds the window by the blocks for which the peer has memory. With 0 there is no such bound.
func (w *Window) Offer(blocks int) {
	if w.offered.Load() != int64(blocks) {
		w.offered.Store(int64(blocks))
	}
}

// size returns the limit, or the peer's offer if that is less. Windows.mu is held.
func (w *Window) size() int {
	if offered := int(w.offered.Load()); offered > 0 {
		return min(w.limit, max(offered, minPeerWindow))
	}
	return w.limit
}

// Answered notes how long the peer took for a batch that its sender still counts as in flight.
func (w *Window) Answered(now time.Duration, blocks int, took time.Duration) {
	if blocks <= smallLoad {
		return
	}
	w.windows.mu.Lock()
	defer w.windows.mu.Unlock()
	w.answered = now
	if took > peerDelay {
		w.limit = max(w.size()-blocks/2, minPeerWindow)
	} else if w.used >= w.limit && took < peerDelay/2 {
		w.limit = min(w.limit+blocks/4, maxPeerWindow)
	}
}

// PeerLoads has the blocks that a sender has in flight to each of its peers.
type PeerLoads [atoll.MaxCopies]int

// Sender is one writer's use of Windows. Each of its batches goes to all of its peers. One goroutine at a time may call
// its methods.
type Sender struct {
	windows *Windows
	wake    func()
	known   bool // Windows may count or queue the sender.

	// Windows.mu guards the rest.
	peers   []*Window
	counted PeerLoads // counted is what it has in flight.
	granted int       // granted is set aside for its next batch.
	wanted  int       // wanted is the size of that batch while the sender is in Windows.waiting.
	passed  uint32    // Each bit stands for a peer that has had free space since.
}

// NewSender returns a sender. wake announces its turn, and must neither block nor call the sender.
func (ws *Windows) NewSender(wake func()) *Sender { return &Sender{windows: ws, wake: wake} }

// SetPeers gives back all that the sender holds, and sets the peers of its next batches.
func (s *Sender) SetPeers(peers []*Window) {
	s.Report(PeerLoads{}, false)
	s.peers = peers
}

// Ask reports whether a batch may be sent. The sender keeps its turn, or its place in the queue, until it has more in
// flight or reports that it no longer waits.
func (s *Sender) Ask(inFlight PeerLoads, batch int) bool {
	if slices.Max(inFlight[:])+batch <= smallLoad {
		return true
	}
	ws := s.windows
	ws.mu.Lock()
	defer ws.mu.Unlock()
	s.known = true
	s.count(inFlight)
	if s.wanted == 0 && s.granted == 0 {
		s.wanted, s.passed = max(batch, 1), 0
		ws.waiting = append(ws.waiting, s)
	}
	ws.grant(s)
	return s.granted > 0
}

// Report states what the sender has in flight, and whether its last Ask still stands. A sender reports after each
// change, and with nothing when it ends.
func (s *Sender) Report(inFlight PeerLoads, waits bool) {
	if !s.known {
		return
	}
	ws := s.windows
	ws.mu.Lock()
	defer ws.mu.Unlock()
	s.count(inFlight)
	if !waits {
		if s.wanted > 0 {
			ws.waiting = slices.DeleteFunc(ws.waiting, func(other *Sender) bool { return other == s })
		}
		s.use(-s.granted)
		s.wanted, s.granted = 0, 0
	}
	s.known = waits || inFlight != PeerLoads{}
	ws.grant(nil)
}

// Progress returns when the slowest of the queues in which the sender waits last moved.
func (s *Sender) Progress(now time.Duration) time.Duration {
	s.windows.mu.Lock()
	defer s.windows.mu.Unlock()
	for _, w := range s.peers {
		if w.used >= w.size() {
			now = min(now, w.answered)
		}
	}
	return now
}

// count updates the sender's part of its peers' windows. More in flight means that it has used its turn.
func (s *Sender) count(inFlight PeerLoads) {
	for i, w := range s.peers {
		if inFlight[i] > s.counted[i] {
			s.use(-s.granted)
			s.granted = 0
		}
		w.used += inFlight[i] - s.counted[i]
	}
	s.counted = inFlight
}

func (s *Sender) use(blocks int) {
	for _, w := range s.peers {
		w.used += blocks
	}
}

// grant gives turns in the order of arrival, but a sender that waits for one peer holds up nobody at the others.
func (ws *Windows) grant(caller *Sender) {
	ws.waiting = slices.DeleteFunc(ws.waiting, func(s *Sender) bool {
		if !s.mayGo() {
			return false
		}
		s.granted, s.wanted = s.wanted, 0
		s.use(s.granted)
		if s != caller {
			s.wake()
		}
		return true
	})
}

// mayGo reports whether each of the sender's peers has had free space. Busy peers may never have it at the same
// moment, so the sender can overdraw one that has filled again.
func (s *Sender) mayGo() bool {
	may := true
	for i, w := range s.peers {
		if w.used < w.size() {
			s.passed |= 1 << i
		}
		overdrawn := w.used >= w.size()+overdraft
		may = may && s.passed&(1<<i) != 0 && !overdrawn
	}
	return may
}
