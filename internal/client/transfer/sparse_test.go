package transfer

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// island has data in its second MiB only, and fails reads of its holes.
type island struct{ err error }

func (island) Size() int64 { return 3 << 20 }

func (s island) ReadAt(_ context.Context, p []byte, off int64) error {
	if off < 1<<20 || off+int64(len(p)) > 2<<20 {
		return errors.New("a hole is read")
	}
	copy(p, bytes.Repeat([]byte{1}, len(p)))
	return s.err
}

func (island) Holes(_ context.Context, off, _ int64, fn func(int64, bool) bool) error {
	fn(1<<20-off%(1<<20), off>>20 != 1)
	return nil
}

func TestImportContents(t *testing.T) {
	d := newMemory(4 << 20)
	want := bytes.Repeat([]byte{9}, 4<<20)
	if err := d.WriteAt(t.Context(), want, 0); err != nil {
		t.Fatal(err)
	}
	var done atomic.Int64
	res, err := ImportContents(t.Context(), d, island{}, Options{Progress: func(n int64) { done.Add(n) }})
	if err != nil || res.Bytes != 3<<20 || res.Data != 1<<20 || done.Load() != res.Bytes {
		t.Fatalf("%+v, progress %d: %v", res, done.Load(), err)
	}
	clear(want[:3<<20])
	copy(want[1<<20:], bytes.Repeat([]byte{1}, 1<<20))
	if !bytes.Equal(content(t, d), want) {
		t.Error("the volume is not the image followed by its old end")
	}
	if _, err := ImportContents(t.Context(), d, island{atoll.ErrInvalid}, Options{}); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("of a damaged image: %v", err)
	}
	if _, err := ImportContents(t.Context(), newMemory(1<<20), island{}, Options{}); !errors.Is(err, atoll.ErrTooLarge) {
		t.Errorf("into a smaller volume: %v", err)
	}
}
