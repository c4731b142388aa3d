package qos

import (
	"slices"
	"testing"
	"time"
)

const testBatch = 512

// fill sends batches until the sender has to wait, and returns the blocks that it has in flight then.
func fill(s *Sender) (inFlight int) {
	for inFlight < 2*maxPeerWindow && s.Ask(PeerLoads{inFlight, inFlight}, testBatch) {
		inFlight += testBatch
	}
	s.Report(PeerLoads{inFlight, inFlight}, true)
	return inFlight
}

func TestWindowsGiveTurnsByPeer(t *testing.T) {
	var ws Windows
	var woken []string
	sender := func(name string, peers ...*Window) *Sender {
		s := ws.NewSender(func() { woken = append(woken, name) })
		s.SetPeers(peers)
		return s
	}
	a, b := ws.Of("a"), ws.Of("b")
	atA, both, atB := sender("a", a), sender("both", a, b), sender("b", b)
	if got := []int{fill(atA), fill(both), fill(atB)}; !slices.Equal(got, []int{firstPeerWindow, 0, firstPeerWindow}) {
		t.Fatalf("in flight: %v", got)
	}
	if !sender("small", a, b).Ask(PeerLoads{}, 1) {
		t.Error("a small write waits")
	}
	atA.Report(PeerLoads{firstPeerWindow - 2*testBatch}, true)
	if !slices.Equal(woken, []string{"a", "both"}) {
		t.Errorf("turns went to %v", woken)
	}
	for _, s := range []*Sender{atA, both, atB} {
		s.Report(PeerLoads{}, false)
	}
	if a.used != 0 || b.used != 0 || len(ws.waiting) != 0 {
		t.Errorf("%d and %d blocks, and %d senders, are left", a.used, b.used, len(ws.waiting))
	}
}

func TestHungPeerFillsOnlyItsOwnWindow(t *testing.T) {
	var ws Windows
	stuck, other := ws.NewSender(func() {}), ws.NewSender(func() {})
	stuck.SetPeers([]*Window{ws.Of("well"), ws.Of("hung")})
	other.SetPeers([]*Window{ws.Of("well")})
	stuck.Report(PeerLoads{0, fill(stuck)}, true)
	if got := fill(other); got != firstPeerWindow {
		t.Errorf("%d blocks went to the peer that has answered", got)
	}
	ws.Of("well").Answered(time.Minute, testBatch, peerDelay)
	if a, b := stuck.Progress(time.Hour), other.Progress(time.Hour); a != 0 || b != time.Minute {
		t.Errorf("the queues last moved at %v and %v", a, b)
	}
}

func TestWindowFollowsItsPeer(t *testing.T) {
	var ws Windows
	s := ws.NewSender(func() {})
	s.SetPeers([]*Window{ws.Of("a")})
	for took, want := range map[time.Duration]int{time.Millisecond: maxPeerWindow, time.Second: minPeerWindow} {
		for range 100 {
			fill(s)
			ws.Of("a").Answered(0, testBatch, took)
		}
		if got := fill(s); got != want {
			t.Errorf("%d blocks are in flight to a peer that takes %v, want %d", got, took, want)
		}
	}
}

func TestWindowKeepsToPeersOffer(t *testing.T) {
	for offer, want := range map[int]int{0: firstPeerWindow, 1: minPeerWindow, 2 * testBatch: 2 * testBatch, maxPeerWindow: firstPeerWindow} {
		var ws Windows
		s := ws.NewSender(func() {})
		s.SetPeers([]*Window{ws.Of("a")})
		ws.Of("a").Offer(offer)
		if got := fill(s); got != want {
			t.Errorf("%d blocks are in flight after an offer of %d, want %d", got, offer, want)
		}
	}
}
