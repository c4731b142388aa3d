package stream

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/reedsolomon"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ReadAnyShard relies on this property of the library's default matrix.
func TestShardsOfOneDataShardAreEqual(t *testing.T) {
	for parity := 1; parity <= atoll.MaxCopies; parity++ {
		n := &Nodes{}
		n.mu.coders = map[[2]int]reedsolomon.Encoder{}
		code, err := n.coder(1, parity)
		if err != nil {
			t.Fatal(err)
		}
		shards := make([][]byte, 1+parity)
		for i := range shards {
			shards[i] = make([]byte, atoll.BlockSize)
		}
		_, _ = rand.NewChaCha8([32]byte{}).Read(shards[0])
		if err := code.Encode(shards); err != nil {
			t.Fatal(err)
		}
		for i, shard := range shards {
			if !bytes.Equal(shard, shards[0]) {
				t.Errorf("shard %d of the code 1+%d differs", i, parity)
			}
		}
	}
}
