package volume

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

const (
	// nearBytes is the free space below which every admission looks at the nodes' space,
	// not only one each gaugeTime.
	nearBytes = 8 << 20
	// unlimited is the free space while no node has reported.
	unlimited = math.MaxInt64 / 2
	// metadataBytes is the largest write to unwritten pages that an overdraft covers.
	metadataBytes = 64 << 10
	// overdraftPause is how long no write must have used the overdraft for it to be renewed.
	overdraftPause = time.Second
)

type admittedKey struct{}

// Admitted marks ctx as that of work that was admitted before, or that frees space.
// Writes under it skip admission and pacing, and may draw on the nodes' reserve.
func Admitted(ctx context.Context) context.Context {
	return context.WithValue(ctx, admittedKey{}, true)
}

func admitted(ctx context.Context) bool { return ctx.Value(admittedKey{}) != nil }

// admission holds a volume's state for admitting writes.
type admission struct {
	free      atomic.Int64 // free is the bytes for users at the last check, before subtracting what is owed.
	copies    atomic.Int64 // copies is the number of copies of each byte at that check.
	freeing   atomic.Int64 // freeing is the sum of the bytes that the claims are about to discard.
	dirty     *Claim       // dirty claims space for the write-back cache.
	exhausted atomic.Bool  // An admitted write has waited in vain, and none succeeded since.
	timedOut  atomic.Int64 // A wait last outlasted spaceWait at this time, in Unix nanoseconds.
	mu        struct {
		sync.Mutex
		owed  int64 // owed is the volume's part of Pool.owed.
		left  bool  // The volume is closed and owes nothing more.
		floor int64 // floor is the lowest free space that a burst may leave once its share is used up.
		share int64 // share is how much of the overdraft the burst may still take in any case.
		drawn time.Time
	}
}

// Admit decides whether an operation that adds about n bytes may begin. It waits, for 20 s at most, while
// reclaim can free the space, and returns ErrNoSpace immediately when it cannot. The caller has changed
// nothing yet and holds no lock that deletions need.
func (v *Volume) Admit(ctx context.Context, n int64) error {
	try := func() int64 { return n - v.free(n) }
	if try() <= 0 {
		return v.pace(ctx, n) // Throttling comes last, so that a refusal is not delayed.
	}
	return v.awaitAdmission(ctx, n, try)
}

// AwaitReserve is Admit for a long write under Admitted that is of no use unless all its n
// bytes fit: it counts the reserve as free, also what others have claimed of it.
func (v *Volume) AwaitReserve(ctx context.Context, n int64) error {
	try := func() int64 {
		r := v.store.Room()
		v.noteSpace(r)
		if r.Total == 0 {
			return 0
		}
		kept := atoll.ReservesFor(r.Total)
		return n - v.admission.free.Load() - (kept.Users - kept.Indexes)
	}
	if try() <= 0 {
		return nil
	}
	return v.awaitAdmission(ctx, n, try)
}

// HasSpace reports whether there is space for n more bytes now. It never waits; when
// there is not, it starts reclaim.
func (v *Volume) HasSpace(n int64) bool {
	if v.free(n) >= n {
		return true
	}
	v.pool.Reclaim()
	return false
}

// Space returns how many bytes of data the cluster holds under this medium's policy, and
// how many of them are free or can be reclaimed; zeros when that is not known.
func (v *Volume) Space() (total, free int64) {
	r := v.store.Room()
	if r.Total == 0 {
		return 0, 0
	}
	use := v.pool.useWithout(v)
	use.add(v.use())
	copies := int64(max(r.Copies, 1))
	total = r.Capacity
	free = r.Available + (use.Open+use.Reclaimable+v.pool.remote.Reclaimable())/copies - v.pool.owed.Load()
	if p := v.store.Info().Policy; p.ColdClass != "" {
		total, free = total+r.ColdCapacity, max(free, 0)+r.ColdAvailable
	} else if p.Data > 0 {
		data, shards := int64(p.Data), int64(p.Data+p.Parity)
		total, free = total*copies/shards*data, free*copies/shards*data
	}
	return total, min(max(free, 0), total)
}

// free returns how many bytes users may add, precisely if that is not much more than n.
func (v *Volume) free(n int64) int64 {
	if time.Now().UnixNano()-v.reclaim.looked.Load() > int64(gaugeTime) {
		v.gauge()
	} else if v.admission.free.Load()-v.pool.owed.Load()-n < nearBytes {
		v.noteSpace(v.store.Room())
	}
	return v.admission.free.Load() - v.pool.owed.Load()
}

func (v *Volume) noteSpace(r medium.Room) {
	free := r.Available + r.Open
	if r.Total == 0 {
		free = unlimited
	}
	v.admission.free.Store(free)
	v.admission.copies.Store(int64(max(r.Copies, 1)))
}

// awaitAdmission waits until try, which returns the number of missing bytes, reports none.
func (v *Volume) awaitAdmission(ctx context.Context, n int64, try func() int64) error {
	for until := time.Now().Add(spaceWait); ; {
		// What reclaim frees between the two checks must be seen by one of them.
		coming := v.pool.coming(ctx, v)
		v.store.RefreshRoom(ctx)
		arrived := v.pool.arrived.Load()
		missing := try()
		if missing <= 0 {
			return nil
		}
		missing -= v.pool.departed.Load() - arrived // Bytes in flight may have been counted twice.
		if missing > 0 && !coming.covers(missing*v.admission.copies.Load()) || time.Now().After(until) {
			return fmt.Errorf("add %d bytes to medium %v: %s is full: %w", n, v.id, v.fullPart(), atoll.ErrNoSpace)
		}
		if !v.awaitSpace(ctx) {
			if v.ctx.Err() != nil {
				return fmt.Errorf("wait for space in medium %v: %w", v.id, atoll.ErrClosed)
			}
			return fmt.Errorf("wait for space in medium %v: %w: %w", v.id, atoll.ErrNoSpace, ctx.Err())
		}
	}
}

// admitWrite is Admit for a write at off. It returns how many bytes it has booked, which
// the caller gives back with owe when they are in the log or in writeback's memory.
func (v *Volume) admitWrite(ctx context.Context, off, n int64) (booked int64, err error) {
	if admitted(ctx) {
		return 0, nil
	}
	if v.book(n, 0) <= 0 {
		if err := v.pace(ctx, n); err != nil {
			v.owe(-n)
			return 0, err
		}
		return n, nil
	}
	err = v.awaitAdmission(ctx, n, func() int64 { return v.book(n, 0) })
	mayOverdraw := err != nil && ctx.Err() == nil && v.isMetadata(ctx, off, n)
	if err == nil || mayOverdraw && v.book(n, v.overdraft(n)) <= 0 {
		return n, nil
	}
	return 0, err
}

// book reserves n bytes if that leaves floor bytes free. Otherwise it returns how many are missing.
func (v *Volume) book(n, floor int64) (missing int64) {
	v.owe(n)
	missing = floor - v.free(0)
	if missing > 0 {
		v.owe(-n)
	}
	return missing
}

// isMetadata reports whether a write could be one that a file system on the volume needs
// to replay its journal or to delete a file: it is small, or replaces what is there.
func (v *Volume) isMetadata(ctx context.Context, off, n int64) bool {
	if n <= metadataBytes {
		return true
	}
	holes := false
	err := v.Extents(ctx, off, n, func(_ int64, hole bool) bool {
		holes = holes || hole
		return !holes
	})
	return err == nil && !holes
}

// overdraft returns how far below zero the free space may go for a metadata write of n bytes (E6). A burst of
// writes gets half of what is left of the overdraft, so that a program that fills the disk with small writes
// leaves some for the repair. What a checkpoint or another volume takes meanwhile does not count against that
// half.
func (v *Volume) overdraft(n int64) (floor int64) {
	kept := atoll.ReservesFor(v.store.Room().Total)
	limit, free := (kept.Users-kept.Admitted)/4*3, min(v.free(0), 0)
	a, now := &v.admission, time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.mu.drawn) > overdraftPause {
		a.mu.floor = max((free-limit)/2, -limit)
		a.mu.share = free - a.mu.floor
	}
	a.mu.drawn = now
	a.mu.share -= n + 2*atoll.BlockSize
	if a.mu.share >= 0 { // The size includes the header and padding.
		return -limit
	}
	return a.mu.floor
}

// owe adds to the bytes that were admitted and are not in the log yet.
func (v *Volume) owe(n int64) {
	if n == 0 {
		return
	}
	a := &v.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.mu.left {
		a.mu.owed += n
		v.pool.owed.Add(n)
	}
}

// Claim is how a layer above a volume reports what it has yet to write or to discard.
// Its methods are cheap and may be called concurrently. It ends with the volume.
type Claim struct {
	v             *Volume
	owed, freeing atomic.Int64
}

// NewClaim returns an empty claim.
func (v *Volume) NewClaim() *Claim { return &Claim{v: v} }

// SetOwed reports that n bytes were admitted and are not written yet. Admission keeps
// that much free, for all media of the pool.
func (c *Claim) SetOwed(n int64) { c.v.owe(n - c.owed.Swap(n)) }

// SetFreeing reports that about n bytes were deleted and will be discarded soon. They
// count as reclaimable, so writers wait for them.
func (c *Claim) SetFreeing(n int64) {
	more := n - c.freeing.Swap(n)
	c.v.admission.freeing.Add(more)
	if more > 0 {
		c.v.pool.changed.Store(true)
	}
}
