package volume

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A write that is acknowledged while the volume is closed is there when it is opened again,
// also from memory, and one that is refused is not: clients make it again at the next owner.
func TestCloseUnderWrites(t *testing.T) {
	tiertest.Standard(t)
	c := mediumtest.NewCluster(t, 3)
	o := c.Owner("owner")
	const writers = 8
	rec := createMedium(t, o, writers*atoll.BlockSize)
	var last [writers]uint64
	for round := range 20 {
		med := o.Open(rec.ID)
		store := &lateLease{OnMedium(med), make(chan struct{})}
		v := mustOpen(t, store, Options{Mode: []Mode{Writeback, Writethrough}[round%2], DirtyBytes: 2 * atoll.BlockSize}) // so that some wait for room
		var wg sync.WaitGroup
		started := make(chan struct{}, writers)
		for i := range writers {
			wg.Go(func() {
				p := make([]byte, atoll.BlockSize)
				err := v.Read(t.Context(), p, int64(i)*atoll.BlockSize)
				found := binary.BigEndian.Uint64(p)
				if err != nil || found != last[i] {
					t.Errorf("block %d holds %d, %v, want %d", i, found, err, last[i])
				}
				last[i] = found
				for n := 0; ; n++ {
					if n == 10 {
						started <- struct{}{}
					}
					binary.BigEndian.PutUint64(p, last[i]+1)
					if err := v.Write(t.Context(), nil, p, int64(i)*atoll.BlockSize, false); errors.Is(err, atoll.ErrClosed) {
						return
					} else if err != nil {
						t.Error(err)
						return
					}
					last[i]++
				}
			})
		}
		for range writers {
			<-started
		}
		store.hold <- struct{}{}
		no(t, v.Close(t.Context()))
		no(t, med.Close(t.Context()))
		wg.Wait()
		if t.Failed() {
			return
		}
	}
}

// lateLease holds up one caller between its write and the look at the lease, until the
// medium is closed if that comes soon.
type lateLease struct {
	Store
	hold chan struct{} // taken from by that caller
}

func (s *lateLease) Serving(ctx context.Context) error {
	select {
	case <-s.hold:
		for i := 0; i < 30 && s.Serves(); i++ {
			<-time.After(time.Millisecond)
		}
	default:
	}
	return s.Store.Serving(ctx)
}
