package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Head returns a medium's head; ErrNotExist.
func (c *HeadRecords) Head(ctx context.Context, id atoll.MediumID) (Head, error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, headKey(id), keyGeneration)
	if err != nil {
		return Head{}, fmt.Errorf("read head of medium %v: %w", id, err)
	}
	h, err := decodeHeadIn(got[0], got[1])
	if err != nil {
		return Head{}, fmt.Errorf("read head of medium %v: %w", id, err)
	}
	return h, nil
}

func decodeHead(kv KeyValue) (Head, error) {
	var h Head
	if kv.Mod == 0 {
		return h, atoll.ErrNotExist
	}
	err := decode(kv, &h)
	h.Rev = kv.Mod
	return h, err
}

// Acquire makes the session's process the owner of a live or detached medium
// under the next epoch. ErrBusy, naming the owner, while another process with a live lease owns
// it; ErrFenced if the session has ended; ErrNotExist also for a medium that is
// being deleted. It waits until a primary whose lease has ended serves no more (K8).
// One may acquire what one owns: the epoch rises all the same.
//
// The caller then fences the unsealed segments before it trusts their length.
func (c *HeadRecords) Acquire(ctx context.Context, id atoll.MediumID, s *Session) (Head, error) {
	return c.acquire(ctx, id, s, false, MediumLive, MediumDetached)
}

// AcquireIdle is Acquire for whoever settles what a dead owner left: also of a
// medium in the trash, and ErrBusy too while the session's own process owns it.
func (c *HeadRecords) AcquireIdle(ctx context.Context, id atoll.MediumID, s *Session) (Head, error) {
	return c.acquire(ctx, id, s, true, MediumLive, MediumTrashed, MediumDetached)
}

// AcquireTrashed is Acquire for a medium in the trash, for whoever checks it.
func (c *HeadRecords) AcquireTrashed(ctx context.Context, id atoll.MediumID, s *Session) (Head, error) {
	return c.acquire(ctx, id, s, false, MediumTrashed)
}

// AcquireDeleting is Acquire for a medium in state MediumDeleting, for whoever
// finishes its deletion.
func (c *HeadRecords) AcquireDeleting(ctx context.Context, id atoll.MediumID, s *Session) (Head, error) {
	return c.acquire(ctx, id, s, false, MediumDeleting)
}

func (c *HeadRecords) acquire(ctx context.Context, id atoll.MediumID, s *Session, idle bool, states ...MediumState) (Head, error) {
	ctx, done := bound(ctx)
	defer done()
	h, err := retryRacesFor(func() (Head, error) {
		if err := c.State().Reconciled(); err != nil {
			return Head{}, err
		}
		return c.tryAcquire(ctx, id, s, idle, states)
	})
	return h, wrapf(err, "acquire medium %v", id)
}

// tryAcquire takes ownership if nothing changes between looking and taking;
// errRaced if something did.
func (c *HeadRecords) tryAcquire(ctx context.Context, id atoll.MediumID, s *Session, idle bool, states []MediumState) (Head, error) {
	got, err := c.read(ctx, headKey(id), recordKey(id), keyGeneration)
	if err != nil {
		return Head{}, err
	}
	h, err := decodeHeadIn(got[0], got[2])
	if err != nil {
		return Head{}, err
	}
	m, err := decodeMedium(got[1])
	if err != nil {
		return Head{}, err
	}
	if !slices.Contains(states, m.State) {
		return Head{}, fmt.Errorf("medium %q is in state %q: %w", m.Name, m.State, atoll.ErrNotExist)
	}
	if err := s.Await(ctx); err != nil {
		return Head{}, err
	}
	owner := h.Process
	if idle && owner == s.ID() {
		return Head{}, fmt.Errorf("this process is its primary: %w", atoll.ErrBusy)
	}
	if !owner.IsZero() && owner != s.ID() {
		if err := c.sessions.awaitPrimaryEnd(ctx, h, m.Kind); err != nil {
			return Head{}, err
		}
	}
	if !c.State().Links().mayRecover(s.ID(), &h) {
		return Head{}, fmt.Errorf("this server reaches too few nodes to recover it: %w", atoll.ErrUnavailable)
	}
	h.Epoch++
	h.Process = s.ID()
	if !h.Clean || h.Since == 0 {
		h.Since = h.Epoch
	}
	if h.Kept == 0 {
		h.Kept = h.Epoch
	}
	h.Clean, h.Keys, h.Summary = false, nil, nil
	w := c.mark()
	t := Txn{
		If:   []Cmp{{Key: headKey(id), Rev: got[0].Mod}, {Key: recordKey(id), Rev: got[1].Mod}, {Key: keyRestored}, s.alive()},
		Then: []Op{{Key: headKey(id), Value: encode(w, h)}},
		Read: []string{headKey(id), processKey(s.ID())},
	}
	if !owner.IsZero() && owner != s.ID() {
		t.If = append(t.If, Cmp{Key: processKey(owner)}) // its lease has ended
	}
	res, ok, err := c.commit(ctx, w, t)
	switch {
	case err != nil:
		return Head{}, err
	case ok:
		h.Rev = res.Rev
		return h, nil
	case res.Got[1].Mod == 0:
		return Head{}, s.gone()
	}
	return Head{}, errRaced
}

// busy names the process that owns a medium.
func busy(owner atoll.UUID, kv KeyValue) error {
	var p Process
	if err := decode(kv, &p); err != nil {
		return err
	}
	return fmt.Errorf("its primary is process %v (pid %d on %s): %w", owner, p.PID, p.Host, atoll.ErrBusy)
}

// SwapHead replaces a head that was read, or acquired, at h.Rev, and returns it
// with its new Rev. It is done only while the lease of h.Process lives, which need not
// be the owner until now but may be its heir; a zero Process gives the medium up. into
// names the copysets of segments that h registers: it is done only while no member of
// these is being replaced, else ErrBusy.
// ErrFenced if another epoch stands or the lease has ended, ErrConflict if the
// head was changed under the same epoch.
func (c *HeadRecords) SwapHead(ctx context.Context, h Head, into ...atoll.CopysetID) (Head, error) {
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	t := Txn{
		If:   []Cmp{{Key: headKey(h.Medium), Rev: h.Rev}, {Key: keyRestored}},
		Then: []Op{{Key: headKey(h.Medium), Value: encode(w, h)}},
		Read: []string{headKey(h.Medium)},
	}
	if h.Rev == 0 {
		return Head{}, fmt.Errorf("change head of medium %v that was never read: %w", h.Medium, atoll.ErrInvalid)
	}
	if c.State().Generation > h.Generation { // Revisions begin again, so h.Rev could match by chance.
		return Head{}, fmt.Errorf("change head of medium %v: %w", h.Medium, errRestored)
	}
	if !h.Process.IsZero() {
		t.If = append(t.If, Cmp{Key: processKey(h.Process), Kind: IfExists})
	}
	if err := c.unmoved(&t, into); err != nil {
		return Head{}, fmt.Errorf("change head of medium %v: %w", h.Medium, err)
	}
	res, ok, err := c.commit(ctx, w, t)
	if err == nil && ok {
		h.Rev = res.Rev
		return h, nil
	}
	if err == nil {
		if err = refused(h, res.Got[0]); res.Got[0].Mod == h.Rev && closed(&t, &res) {
			err = fmt.Errorf("the copyset has changed: %w", atoll.ErrBusy)
		}
	}
	return Head{}, fmt.Errorf("change head of medium %v under epoch %v: %w", h.Medium, h.Epoch, err)
}

// refused tells why a head was not replaced.
func refused(h Head, kv KeyValue) error {
	have, err := decodeHead(kv)
	switch {
	case err != nil:
		return err
	case have.Epoch != h.Epoch:
		return fmt.Errorf("the current epoch is %v: %w", have.Epoch, atoll.ErrFenced)
	case have.Rev != h.Rev:
		return atoll.ErrConflict
	}
	return fmt.Errorf("the lease of process %v has ended: %w", h.Process, atoll.ErrFenced)
}

// unmoved makes a transaction depend on that the copysets are as they are known
// here, with no member being replaced (K1).
func (c *HeadRecords) unmoved(t *Txn, into []atoll.CopysetID) error {
	sets := c.State().Copysets
	for _, id := range into {
		set, is := sets[id]
		if !is || len(set.Moves) > 0 {
			return fmt.Errorf("a member of copyset %v is being replaced: %w", id, atoll.ErrBusy)
		}
		if set.Depth() > 0 {
			return fmt.Errorf("copyset %v was split: %w", id, atoll.ErrBusy)
		}
		t.If = append(t.If, Cmp{Key: copysetKey(id), Rev: set.Rev})
		t.Read = append(t.Read, copysetKey(id))
	}
	return nil
}

// closed reports whether the condition of unmoved was what failed.
func closed(t *Txn, res *TxnResult) bool {
	for i, key := range t.Read {
		for _, c := range t.If {
			if c.Key == key && c.Kind == IfRev && strings.HasPrefix(key, copysetPrefix) && res.Got[i].Mod != c.Rev {
				return true
			}
		}
	}
	return false
}

// HeadsOf returns the heads of some media. Those that have none are left out.
func (c *HeadRecords) HeadsOf(ctx context.Context, ids []atoll.MediumID) (map[atoll.MediumID]Head, error) {
	return c.manyOf(ctx, ids, headKey, decodeHead)
}

// MediaOf returns the records of some media. Those that have none are left out.
func (c *MediaRecords) MediaOf(ctx context.Context, ids []atoll.MediumID) (map[atoll.MediumID]Medium, error) {
	return c.manyOf(ctx, ids, recordKey, decodeMedium)
}

// LookUpMedia is like MediaOf, but maps a medium without a record to nil. It leaves out only those
// whose records cannot be decoded.
func (c *MediaRecords) LookUpMedia(ctx context.Context, ids []atoll.MediumID) (map[atoll.MediumID]*Medium, error) {
	return c.manyOf(ctx, ids, recordKey, func(kv KeyValue) (*Medium, error) {
		if kv.Mod == 0 {
			return nil, nil
		}
		m, err := decodeMedium(kv)
		return &m, err
	})
}

// Heads returns up to limit heads after the given medium, in order of the media.
func (c *HeadRecords) Heads(ctx context.Context, after atoll.MediumID, limit int) ([]Head, error) {
	ctx, done := bound(ctx)
	defer done()
	from := ""
	if after != 0 {
		from = headKey(after)
	}
	heads, err := c.readAll(ctx, Scan{Prefix: headPrefix, After: from, Limit: limit}, decodeHead)
	return heads, wrapf(err, "list heads")
}
