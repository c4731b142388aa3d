package volume

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/lend"
)

// lateStore fills each buffer that is lent to it, and forfeits the loan.
type lateStore struct {
	Store
	meanwhile func()
	kept      []byte // The disk has yet to verify these bytes.
}

func (s *lateStore) ReadSums(ctx context.Context, o atoll.Ordinal, b atoll.BlockNo, dst []byte, sums []uint32) error {
	err := s.Store.ReadSums(ctx, o, b, dst, sums)
	loan := lend.Of(ctx, dst)
	if loan == nil || err != nil {
		return err
	}
	loan.Retain()
	s.kept = dst
	s.meanwhile()
	loan.Forfeit()
	return atoll.ErrTimeout
}

// A disk would take a change of its buffer for damage.
func TestRestoreLeavesAForfeitedBufferAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, mem, data := t.Context(), newMemStore(1<<20, 1), bytes.Repeat([]byte{7}, lend.MinBytes)
		v := mustOpen(t, mem, Options{})
		no(t, v.Write(ctx, nil, data, 0, true))
		no(t, v.Close(ctx))
		store := &lateStore{Store: mem.crash()}
		v = mustOpen(t, store, Options{})
		defer v.Abort()
		store.meanwhile = func() { // This stands for a restore to an empty version.
			no(t, v.Discard(ctx, 0, v.Size(), true))
			v.era.Add(1)
		}
		buf, err := lend.Fill(ctx, len(data), func(ctx context.Context, p []byte) error { return v.Read(ctx, p, 0) })
		no(t, err)
		defer buf.Release()
		if !bytes.Equal(buf.Bytes(), make([]byte, len(data))) {
			t.Error("the read has bytes from before the restore")
		}
		if !bytes.Equal(store.kept, data) {
			t.Errorf("the disk's %d bytes have changed", len(store.kept))
		}
	})
}
