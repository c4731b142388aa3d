package host_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"

	"github.com/atollstore/atoll/internal/base/host"
)

func batchedPair(t *testing.T) (a, b *host.Batched) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close() })
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { accepted.Close() })
	return host.BatchedBelow(host.Batch(dialed)), host.BatchedBelow(host.Batch(accepted))
}

// Bytes arrive in order, however writes are held and flushed, and reads are cut.
func TestBatchedKeepsOrder(t *testing.T) {
	a, b := batchedPair(t)
	want := make([]byte, 24<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	go func() {
		defer a.Close()
		defer a.Flush()
		rng := rand.New(rand.NewPCG(1, 1))
		for rest := want; len(rest) > 0; {
			switch rng.IntN(8) {
			case 0, 1:
				a.Hold()
			case 2:
				a.TryFlush()
			case 3:
				_ = a.Flush()
			}
			n, err := a.Write(rest[:min(rng.IntN(1<<rng.IntN(20)), len(rest))])
			if rest = rest[n:]; err != nil {
				t.Error(err)
				return
			}
		}
	}()
	var got bytes.Buffer
	for rng, err := rand.New(rand.NewPCG(2, 2)), error(nil); err == nil; {
		_, err = io.CopyN(&got, b, 1+rng.Int64N(1<<rng.IntN(18)))
	}
	if !bytes.Equal(got.Bytes(), want) {
		t.Errorf("%d bytes arrived, which are not the %d sent", got.Len(), len(want))
	}
}

// A peer that does not read holds up no TryFlush, and Flush sends what that has left.
func TestTryFlushDoesNotWait(t *testing.T) {
	a, b := batchedPair(t)
	sent := int64(0)
	for flushed := true; flushed; flushed = a.TryFlush() {
		if !a.TryHold() {
			t.Fatal("TryHold failed although all was sent")
		}
		n, err := a.Write(make([]byte, host.TryFlushBytes))
		if sent += int64(n); err != nil {
			t.Fatal(err)
		}
	}
	if a.TryHold() {
		t.Error("TryHold succeeded although bytes wait")
	}
	go func() {
		_ = a.Flush()
		a.Close()
	}()
	if n, err := io.Copy(io.Discard, b); n != sent || err != nil {
		t.Errorf("%d of %d bytes arrived: %v", n, sent, err)
	}
}
