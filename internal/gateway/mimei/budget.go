package mimei

import (
	"context"
	"errors"
	"io"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

const (
	// defaultMemory is the budget of a service whose options name none.
	defaultMemory = 128 << 20
	// unchargedBytes is what a request may use without the budget, so that small calls do
	// not queue behind uploads.
	unchargedBytes = 256 << 10
	// copies is how many copies of a request's or result's bytes are in memory: as they were read, decoded or encoded,
	// and in a buffer that is growing.
	copies = 3
	// claimAhead is added to a charge that has to wait: the usual slice of a file. Otherwise the
	// share fills with the beginnings of uploads, which then finish one at a time.
	claimAhead = copies << 20
	// valueBytes is the memory of one decoded argument, apart from its content.
	valueBytes = 64
)

// charge is the memory of one request and its reply. Requests are charged as their bytes arrive,
// so a client cannot reserve memory by announcing a length. One goroutine at a time may use it. A
// nil charge accounts for nothing.
type charge struct {
	share *budget.Share
	claim budget.Claim
	total int64 // total is the number of bytes that the request uses.
}

type chargeKey struct{}

func withCharge(ctx context.Context, c *charge) context.Context {
	return context.WithValue(ctx, chargeKey{}, c)
}

func chargeOf(ctx context.Context) *charge {
	c, _ := ctx.Value(chargeKey{}).(*charge)
	return c
}

// admit begins a request. It waits while unsent replies keep the share far over its limit.
// The caller releases the charge when the reply is sent.
func (s *Service) admit(ctx context.Context) (*charge, error) {
	c := &charge{share: s.memory, claim: s.memory.Claim()}
	if s.memory.Overrun() {
		if err := c.wait(ctx, 1); err != nil {
			return nil, err
		}
		c.release()
	}
	return c, nil
}

// move has the request draw on another share from its next growth on.
func (c *charge) move(to *budget.Share) {
	if c != nil && to != c.share {
		c.release()
		c.share, c.claim = to, to.Claim()
	}
}

// wait blocks until the claim holds total bytes. It fails with ErrUnavailable.
func (c *charge) wait(ctx context.Context, total int64) error {
	if err := c.claim.Wait(ctx, total); err != nil {
		return fail(mimei.ErrUnavailable, "%v", err)
	}
	return nil
}

// grow waits until the request may use n more bytes. It fails with ErrUnavailable.
func (c *charge) grow(ctx context.Context, n int64) error {
	if c == nil {
		return nil
	}
	c.total += n
	if c.total <= max(c.claim.Held(), unchargedBytes) {
		return nil
	}
	if c.share.Waiting() == 0 && c.claim.Try(c.total) {
		return nil
	}
	return c.wait(ctx, c.total+claimAhead)
}

// holdReply accounts for a reply of n bytes. That exists already, so waiting would save
// nothing, and it is all that the request still needs.
func (c *charge) holdReply(n int) {
	if c != nil && (n > unchargedBytes || c.claim.Held() > 0) {
		c.claim.Set(2 * int64(n)) // Both the result and its encoding count.
	}
}

// watch is WatchStall of the charge's claim.
func (c *charge) watch(abort func()) (stop func()) {
	if c == nil {
		return func() {}
	}
	return c.claim.WatchStall(abort)
}

// release ends the request.
func (c *charge) release() { c.claim.Release() }

// reply adds up what a call returns from a database, and refuses too much. It cannot wait for memory, since it holds
// the database's lock: it fails with a shortage instead.
type reply struct {
	charge *charge // charge is nil if the call cannot be repeated. Its reply is then charged once it is built.
	size   int64
	drop   func() // If set, drop discards what was read before the call waits.
}

// shortage is the error of a read that is to be repeated when its charge has so many bytes.
type shortage int64

func (shortage) Error() string { return "no memory for the reply" }

func (r *reply) add(n int) error {
	r.size += int64(n) + 16
	if r.size > maxReply {
		return fail(mimei.ErrTooLarge, "more than %d MiB in one answer; read it in pieces", maxReply>>20)
	}
	return r.fits(r.size)
}

// fits charges for a reply of n bytes.
func (r *reply) fits(n int64) error {
	c := r.charge
	if c == nil || c.total+copies*n <= max(c.claim.Held(), unchargedBytes) || c.claim.Try(c.total+copies*n+unchargedBytes) {
		return nil
	}
	return shortage(c.total + 2*copies*n) // The factor of 2 allows for data that may follow.
}

// value charges for the result of a call that returns a single value.
func (r *reply) value(v db.Value, err error) (db.Value, error) {
	if err == nil {
		err = r.fits(int64(len(v)))
	}
	if err != nil {
		return nil, err
	}
	return v, nil
}

// view runs a read within the limit of commands, and repeats it when its reply had to wait for memory.
func view(ctx context.Context, d *db.DB, fn func(data) error) error {
	c := chargeOf(ctx)
	for {
		r := &reply{charge: c}
		err := d.View(ctx, func(tx *db.Tx) (err error) {
			if aborted := tx.Reading(func() { err = fn(data{tx, d.Split(), r}) }); aborted != nil {
				return aborted
			}
			return err
		})
		var wanted shortage
		if !errors.As(err, &wanted) {
			return err
		}
		if r.drop != nil {
			r.drop()
		}
		if err := c.await(ctx, wanted); err != nil {
			return err
		}
	}
}

// await waits for the memory that a read was short of.
func (c *charge) await(ctx context.Context, wanted shortage) error {
	if c.total <= unchargedBytes {
		c.release()
	}
	return c.wait(ctx, int64(wanted))
}

// chargedReader charges a request for the bytes that it reads, and ends with its context.
type chargedReader struct {
	ctx     context.Context
	r       io.Reader
	prepaid int    // This many bytes were charged in advance.
	abort   func() // abort fails a read from r, for a client that stalls while others wait.

	// s is set until head, the request's first bytes, has been searched for a user's session. Without a session, the
	// request draws on the share for anonymous clients.
	s     *Service
	head  []byte
	known bool // known is set if a session was found.
}

// headBytes is how far into a request its session is looked for. That many bytes need no claim.
const headBytes = 4 << 10

// identify looks for a session in the bytes that were read, before they are charged.
func (r *chargedReader) identify(p []byte) {
	if r.s == nil {
		return
	}
	r.head = append(r.head, p[:min(len(p), headBytes-len(r.head))]...)
	if len(r.head) < headBytes {
		return
	}
	r.known = isLocal(r.ctx) || r.s.showsSession(r.head)
	if !r.known {
		chargeOf(r.ctx).move(r.s.anonymous)
	}
	r.s, r.head = nil, nil
}

// showsSession reports whether the id of a user's session or handle is in the bytes of a request.
// All encodings have it as plain text.
func (s *Service) showsSession(head []byte) bool {
	const idLen = 40
	run := 0
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, b := range head {
		run++
		if !('0' <= b && b <= '9' || 'a' <= b && b <= 'f') {
			run = 0
		}
		if run < idLen {
			continue
		}
		id := head[i+1-idLen : i+1]
		x := s.mu.sessions[string(id)]
		if h := s.mu.handles[string(id)]; h != nil {
			x = h.session
		}
		if x != nil && !x.guest {
			return true
		}
	}
	return false
}

// Read implements io.Reader.
func (r *chargedReader) Read(p []byte) (int, error) {
	stop := chargeOf(r.ctx).watch(r.abort)
	n, err := r.r.Read(p)
	stop()
	r.identify(p[:n])
	unpaid := max(0, n-r.prepaid)
	r.prepaid = max(0, r.prepaid-n)
	if unpaid > 0 {
		if err := chargeOf(r.ctx).grow(r.ctx, copies*int64(unpaid)); err != nil {
			return n, err
		}
	}
	return n, err
}

// countValues returns how many values a decoded argument consists of.
func countValues(x any) int64 {
	n := int64(1)
	switch x := x.(type) {
	case []any:
		for _, e := range x {
			n += countValues(e)
		}
	case map[string]any:
		for _, e := range x {
			n += 1 + countValues(e)
		}
	}
	return n
}
