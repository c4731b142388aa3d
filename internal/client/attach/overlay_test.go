package attach

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// image is a disk that can only be read.
type image struct {
	Disk
	data []byte
}

func (d image) ReadAt(_ context.Context, p []byte, off int64) error {
	copy(p, d.data[off:])
	return nil
}

func TestOverlay(t *testing.T) {
	ctx, rng := t.Context(), rand.New(rand.NewPCG(1, 2))
	want := bytes.Repeat([]byte("base"), 16*atoll.BlockSize)
	o := NewOverlay(image{data: slices.Clone(want)})
	span := func() (off, end int) {
		off = rng.IntN(len(want))
		return off, min(off+rng.IntN(3*atoll.BlockSize), len(want))
	}
	for i := range 300 {
		off, end := span()
		p := bytes.Repeat([]byte{byte(i % 4)}, end-off)
		copy(want[off:], p)
		var err error
		if i%4 == 0 {
			err = o.Zero(ctx, int64(off), int64(len(p)))
		} else {
			err = o.WriteAt(ctx, p, int64(off))
		}
		off, end = span()
		got := make([]byte, end-off)
		if err = errors.Join(err, o.ReadAt(ctx, got, int64(off))); err != nil || !bytes.Equal(got, want[off:end]) {
			t.Fatalf("step %d: bytes %d to %d differ, %v", i, off, end, err)
		}
	}
	o.Seal()
	if err := o.WriteAt(ctx, []byte{1}, 0); !errors.Is(err, atoll.ErrReadOnly) {
		t.Errorf("write to a sealed overlay: %v", err)
	}
}
