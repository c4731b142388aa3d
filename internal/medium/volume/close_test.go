package volume

import (
	"encoding/binary"
	"errors"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A write that is acknowledged while the volume is closed is there when it is opened again,
// also from memory: clients go on with the next owner.
func TestCloseUnderWrites(t *testing.T) {
	c := mediumtest.NewCluster(t, 3)
	o := c.Owner("owner")
	const writers = 8
	rec := createMedium(t, o, writers*atoll.BlockSize)
	var last [writers]uint64
	for range 20 {
		med := o.Open(rec.ID)
		v := mustOpen(t, OnMedium(med), Options{Mode: Writeback, DirtyBytes: 2 * atoll.BlockSize}) // so that some wait for room
		var wg sync.WaitGroup
		started := make(chan struct{}, writers)
		for i := range writers {
			wg.Go(func() {
				p := make([]byte, atoll.BlockSize)
				err := v.Read(t.Context(), p, int64(i)*atoll.BlockSize)
				found := binary.BigEndian.Uint64(p)
				if err != nil || found != last[i] && found != last[i]+1 { // the last one was refused, or written all the same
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
		no(t, v.Close(t.Context()))
		wg.Wait()
		no(t, med.Close(t.Context()))
		if t.Failed() {
			return
		}
	}
}
