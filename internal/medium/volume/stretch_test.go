package volume

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const stretchBytes = readChunk * atoll.BlockSize

// longReader goes through a volume of 16 stretches, in a bubble.
type longReader struct {
	t      *testing.T
	v      *Volume
	want   []byte
	off    int
	broken atomic.Bool // the log cannot be read
}

func withLongReader(t *testing.T, mode Mode, fn func(t *testing.T, r *longReader)) {
	synctest.Test(t, func(t *testing.T) {
		r := &longReader{t: t, want: make([]byte, 16*stretchBytes)}
		s := newMemStore(int64(len(r.want)), 1)
		s.noCrash, s.segSize = true, 60000
		s.fail = func(op string) error {
			if op == "read" && r.broken.Load() {
				return atoll.ErrUnavailable
			}
			return nil
		}
		r.v = mustOpen(t, s, Options{CacheBytes: 8 << 20, Mode: mode})
		defer r.v.Abort()
		r.write(0, len(r.want))
		no(t, r.v.Flush(t.Context()))
		fn(t, r)
	})
}

func (r *longReader) write(off, n int) {
	p := r.want[off:][:n]
	for i := 0; i < n; i += 64 {
		p[i] = byte(rand.Uint32())
	}
	no(r.t, r.v.Write(r.t.Context(), nil, p, int64(off), false))
}

// read reads n bytes so many times, and lets what is read ahead arrive.
func (r *longReader) read(n, times int) {
	r.t.Helper()
	got := make([]byte, n)
	for range times {
		no(r.t, r.v.Read(r.t.Context(), got, int64(r.off)))
		if i := diff(got, r.want[r.off:][:n]); i >= 0 {
			r.t.Fatalf("byte %d is wrong", r.off+i)
		}
		r.off += n
		synctest.Wait()
	}
}

func (r *longReader) holds(want int) {
	r.t.Helper()
	r.v.ahead.mu.Lock()
	defer r.v.ahead.mu.Unlock()
	if n := len(r.v.ahead.stretches); n != want {
		r.t.Errorf("%d stretches are held, want %d", n, want)
	}
}

func TestStretchesAreReadOnce(t *testing.T) {
	tiertest.Standard(t)
	for _, n := range []int{stretchBytes / 4, stretchBytes, 2 * stretchBytes} {
		withLongReader(t, Writethrough, func(t *testing.T, r *longReader) {
			r.read(n, len(r.want)/n)
			all := int64(len(r.want) / atoll.BlockSize)
			if st := r.v.Stats(); st.BlocksRead != all || st.BlocksAhead < all/2 {
				t.Errorf("reads of %d: of %d blocks %d were read, %d ahead", n, all, st.BlocksRead, st.BlocksAhead)
			}
			r.holds(0)
		})
	}
}

func TestStretchesAreNeverStale(t *testing.T) {
	tiertest.Standard(t)
	for _, mode := range []Mode{Writethrough, Writeback} {
		withLongReader(t, mode, func(t *testing.T, r *longReader) {
			r.read(stretchBytes, 6)
			r.holds(stretchLead)
			r.write(r.off+5000, 10000)
			clear(r.want[r.off+stretchBytes:][:8192])
			no(t, r.v.Discard(t.Context(), int64(r.off+stretchBytes), 8192, false))
			r.read(stretchBytes, 3)
		})
	}
}

func TestStretchThatFailed(t *testing.T) {
	withLongReader(t, Writethrough, func(t *testing.T, r *longReader) {
		r.read(stretchBytes, 6)
		r.broken.Store(true)
		r.read(stretchBytes, stretchLead) // these were read before
		r.broken.Store(false)
		r.read(stretchBytes, stretchLead)
	})
}

func TestStretchesAreGivenUp(t *testing.T) {
	withLongReader(t, Writethrough, func(t *testing.T, r *longReader) {
		r.read(stretchBytes, 6)
		for range 5 { // and who is slow gets no others
			time.Sleep(2 * stretchKept)
			r.read(stretchBytes, 1)
			r.holds(0)
		}
	})
}

func TestNoStretchesForDeepReaders(t *testing.T) {
	withLongReader(t, Writethrough, func(t *testing.T, r *longReader) {
		r.v.ahead.long.Add(1)
		r.read(stretchBytes/4, 1)
		r.v.ahead.long.Add(-1)
		r.read(stretchBytes/4, stretchDeep)
		r.holds(0)
		r.read(stretchBytes/4, 1)
		r.holds(stretchLead)
	})
}
