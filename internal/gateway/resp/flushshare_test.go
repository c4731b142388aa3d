package resp

import (
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/base/budget"
)

// fastReader is a Poller whose sockets take everything.
type fastReader struct {
	Poller
	taken int
}

func (p *fastReader) Write(_ int, data []byte) (int, syscall.Errno) {
	p.taken += len(data)
	return len(data), 0
}

func (*fastReader) Wake()      {}
func (*fastReader) ClearWake() {}

// A large reply leaves in several rounds, even if its client takes it all at once.
func TestFlushLeavesTheRestToLaterRounds(t *testing.T) {
	const rounds = 3
	reader, share := &fastReader{}, budget.New(budget.MinMemory).Share(budget.Redis)
	c := &conn{l: &loop{poller: reader}, mem: memory{share: share, claim: share.Claim()}}
	chunk := make([]byte, chunkBytes)
	for range rounds * flushBytes / chunkBytes {
		c.nextChunk(chunk)
	}
	c.flush()
	for round := 1; round <= rounds; round++ {
		if reader.taken != round*flushBytes {
			t.Fatalf("%d bytes have left after round %d", reader.taken, round)
		}
		c.l.runPosted()
	}
}
