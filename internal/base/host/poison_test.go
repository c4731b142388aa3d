package host

import (
	"bytes"
	"testing"
)

func TestPoisonCoversExactlyItsRange(t *testing.T) {
	for _, size := range []int{0, 1, 2, 3, 4096, 5 << 12} {
		p := make([]byte, size+1)
		poison(p[:size])
		if want := append(bytes.Repeat([]byte{0xDB}, size), 0); !bytes.Equal(p, want) {
			t.Errorf("%d of %d bytes are overwritten", bytes.Count(p, []byte{0xDB}), size)
		}
	}
}
