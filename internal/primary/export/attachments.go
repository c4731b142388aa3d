package export

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// A volume's record lists the block devices that may write to it (settings.Attachments), so
// that they count while they are disconnected and across primaries. To fence one is to remove
// it from the list and end its connection.
//
// The primary admits one connection for each attachment: the one with the highest generation,
// and only after the requests of the previous one have ended. Generations need not be stored.
// A connection never follows its volume to another primary, and a stale attempt that reaches a
// new primary carries no requests, because the client gave it up during the handshake.

// maxAttachments bounds the number of a volume's attachments.
const maxAttachments = 64

// Attachment is a writable block device of a volume.
type Attachment struct {
	ID   atoll.UUID `json:"id"`
	Host string     `json:"host"`
	// Slot names the place on the host where the device is noted, which holds one at a time.
	Slot      string    `json:"slot,omitempty"`
	Exclusive bool      `json:"exclusive,omitempty"`
	Created   time.Time `json:"created"`
}

// Attachments returns the attachments that a record lists.
func Attachments(rec catalog.Medium) (list []Attachment) {
	if text := settings.Attachments.Of(rec); text != "" {
		_ = json.Unmarshal([]byte(text), &list) // Only setAttachments writes the text.
	}
	return list
}

func setAttachments(rec *catalog.Medium, list []Attachment) {
	var text []byte
	if len(list) > 0 {
		text, _ = json.Marshal(list) // Encoding these types cannot fail.
	}
	settings.Attachments.Set(rec, string(text))
}

// splitAttachments takes an attachment out of a list, or all if id is zero.
func splitAttachments(list []Attachment, id atoll.UUID) (kept, taken []Attachment) {
	for _, a := range list {
		if id.IsZero() || a.ID == id {
			taken = append(taken, a)
		} else {
			kept = append(kept, a)
		}
	}
	return kept, taken
}

// RemoveAttachments is Volume.Fence on the record of a volume that is not open.
func RemoveAttachments(rec *catalog.Medium, id atoll.UUID) []Attachment {
	kept, removed := splitAttachments(Attachments(*rec), id)
	setAttachments(rec, kept)
	return removed
}

// lists reports whether a record has an attachment.
func lists(rec catalog.Medium, id atoll.UUID) bool {
	return slices.ContainsFunc(Attachments(rec), func(a Attachment) bool { return a.ID == id })
}

// RequireRecorded returns nbd.ErrDetached for an attachment that was fenced.
func RequireRecorded(rec catalog.Medium, a nbd.Attachment) error {
	if a.Recorded && !lists(rec, a.ID) {
		return fmt.Errorf("volume %q: %w", rec.Name, nbd.ErrDetached)
	}
	return nil
}

// attachments are the connections of an open volume's block devices.
type attachments struct {
	lock chan struct{} // lock is held to change the list or the sessions, and to rely on them.
	mu   struct {
		sync.Mutex
		sessions []*nbd.Session // Some of the sessions may have ended.
	}
}

func newAttachments() *attachments { return &attachments{lock: make(chan struct{}, 1)} }

// live returns the sessions that have not ended.
func (s *attachments) live() []*nbd.Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.sessions = slices.DeleteFunc(s.mu.sessions, ended)
	return slices.Clone(s.mu.sessions)
}

func ended(c *nbd.Session) bool {
	select {
	case <-c.Ended:
		return true
	default:
		return false
	}
}

// find returns an attachment's session, nil if it has none.
func (s *attachments) find(id atoll.UUID) *nbd.Session {
	for _, c := range s.live() {
		if c.ID == id {
			return c
		}
	}
	return nil
}

// Connected reports whether an attachment has a connection to this primary.
func (v *Volume) Connected(id atoll.UUID) bool { return v.attached.find(id) != nil }

// ReconnectAttachments makes the block devices connect again, by which they learn a new size.
func (v *Volume) ReconnectAttachments() {
	for _, c := range v.attached.live() {
		if !c.Gateway {
			c.Hangup()
		}
	}
}

// endSession closes a connection and waits for its requests.
func endSession(ctx context.Context, c *nbd.Session) error {
	c.Hangup()
	select {
	case <-c.Ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("requests of an attachment's earlier connection still run: %w", atoll.ErrBusy)
	}
}

// endFenced ends the connections of the attachments that rec does not list.
func (v *Volume) endFenced(ctx context.Context, rec catalog.Medium) error {
	for _, c := range v.attached.live() {
		if RequireRecorded(rec, c.Attachment) == nil {
			continue
		}
		if err := endSession(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// withAttachments runs fn while no attachment comes or goes, and no fenced one has requests.
// It reads the record from the catalog, where a deposed primary may have changed it late.
func (v *Volume) withAttachments(ctx context.Context, fn func(catalog.Medium) error) error {
	select {
	case v.attached.lock <- struct{}{}:
		defer func() { <-v.attached.lock }()
	case <-ctx.Done():
		return fmt.Errorf("wait for a change to the attachments of volume %q: %w", v.handle.Name(), atoll.ErrTimeout)
	}
	rec, err := v.service.cat.Medium(ctx, v.handle.ID())
	if err == nil {
		err = v.endFenced(ctx, rec)
	}
	if err != nil {
		return err
	}
	return fn(rec)
}

// storeAttachments changes the list and fences the removed attachments. The caller holds v.attached.lock.
func (v *Volume) storeAttachments(ctx context.Context, change func([]Attachment) []Attachment) error {
	var before []Attachment
	var stored catalog.Medium
	err := v.handle.Medium().Update(ctx, func(m *catalog.Medium) {
		before = Attachments(*m)
		setAttachments(m, change(slices.Clone(before)))
		stored = *m
	})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(before, func(a Attachment) bool { return !lists(stored, a.ID) }) {
		v.handle.Medium().NoteRecordSoon() // An older metadata backup must not undo the fence.
	}
	return v.endFenced(ctx, stored)
}

// Attach records an attachment and returns those that it has fenced. It returns ErrBusy if the volume
// has another and either, or the volume, is exclusive, unless force is set. It replaces the one in the same slot,
// whose helper must have died even if its connection lingers after a reboot.
func (v *Volume) Attach(ctx context.Context, a Attachment, force bool) (fenced []Attachment, err error) {
	err = v.withAttachments(ctx, func(rec catalog.Medium) error {
		if err := v.handle.Admit(""); err != nil {
			return err
		}
		if err := v.requireNoPlainClient(ctx, rec); err != nil {
			return err
		}
		others := slices.DeleteFunc(Attachments(rec), func(b Attachment) bool { return b.ID == a.ID })
		for _, b := range others {
			conflict := a.Exclusive || b.Exclusive || settings.Of(rec).Exclusive
			switch {
			case force, a.Slot != "" && b.Host == a.Host && b.Slot == a.Slot:
				fenced = append(fenced, b)
			case conflict:
				return v.errAttached(b)
			}
		}
		if len(others)-len(fenced) >= maxAttachments {
			return api.WithHint(fmt.Errorf("volume %q has %d attachments, which is the limit: %w", v.handle.Name(), maxAttachments, atoll.ErrBusy),
				fmt.Sprintf("%q lists them, and says how to clear those of dead machines", "atoll volume info "+v.handle.Name()))
		}
		return v.storeAttachments(ctx, func(list []Attachment) []Attachment {
			list = slices.DeleteFunc(list, func(b Attachment) bool {
				return b.ID == a.ID || slices.ContainsFunc(fenced, func(f Attachment) bool { return f.ID == b.ID })
			})
			return append(list, a)
		})
	})
	if err != nil {
		return nil, err
	}
	return fenced, nil
}

// Fence removes an attachment, or all if id is zero, and returns them. They cannot write any
// more when it succeeds.
func (v *Volume) Fence(ctx context.Context, id atoll.UUID) (fenced []Attachment, err error) {
	err = v.withAttachments(ctx, func(catalog.Medium) (err error) {
		fenced, err = v.fence(ctx, id)
		return err
	})
	return fenced, err
}

// fence is Fence for a caller that holds v.attached.lock.
func (v *Volume) fence(ctx context.Context, id atoll.UUID) (fenced []Attachment, err error) {
	err = v.storeAttachments(ctx, func(list []Attachment) (kept []Attachment) {
		kept, fenced = splitAttachments(list, id)
		return kept
	})
	return fenced, err
}

// WhileDetached runs fn, which replaces or cuts off a medium's data, unless the medium is attached
// writable, or is exclusive and in use: then it returns ErrBusy. No earlier write is replayed afterwards.
func (v *Volume) WhileDetached(ctx context.Context, fn func() error) error {
	return v.IfDetached(ctx, func() error { return v.Change(ctx, fn) })
}

// IfDetached is WhileDetached for an fn that changes no data.
func (v *Volume) IfDetached(ctx context.Context, fn func() error) error {
	if v.handle.Medium().Info().Kind != catalog.KindVolume {
		return fn()
	}
	return v.withAttachments(ctx, func(rec catalog.Medium) error {
		if list := Attachments(rec); len(list) > 0 {
			return v.errAttached(list[0])
		}
		if err := v.requireNoPlainClient(ctx, rec); err != nil {
			return err
		}
		return fn()
	})
}

// RequireDetached returns ErrBusy if a record lists an attachment, connected or not.
func RequireDetached(rec catalog.Medium) error {
	if list := Attachments(rec); len(list) > 0 {
		return api.WithHint(fmt.Errorf("volume %q is attached on %s: %w", rec.Name, list[0].Host, atoll.ErrBusy),
			fmt.Sprintf("detach it there; if that machine is dead, run %q", fenceCommand(rec.Name, list[0])))
	}
	return nil
}

func (v *Volume) errAttached(a Attachment) error {
	state := ""
	if !v.Connected(a.ID) {
		state = " (not connected at the moment)"
	}
	return api.WithHint(fmt.Errorf("volume %q is attached on %s%s: %w", v.handle.Name(), a.Host, state, atoll.ErrBusy),
		fmt.Sprintf("detach it there; if that machine is dead, run %q, or pass --force to make all devices fail", fenceCommand(v.handle.Name(), a)))
}

func fenceCommand(name string, a Attachment) string {
	return "atoll volume fence " + name + " --host " + a.Host
}

// Connect makes a connection its attachment's only one, or releases the attachment if the
// connection asks for that.
func (v *Volume) Connect(ctx context.Context, c *nbd.Session) (nbd.Epochs, error) {
	epochs := nbd.Epochs{Primary: v.handle.Medium().Epoch(), Since: v.handle.Medium().Epoch()}
	h, err := v.service.cat.Head(ctx, v.handle.ID())
	if err != nil {
		return nbd.Epochs{}, err
	}
	if h.Epoch == epochs.Primary && h.Since != 0 {
		epochs.Since = h.Since
	}
	if !c.Release {
		v.writers.awaitReplay(ctx, c.ID)
	}
	err = v.withAttachments(ctx, func(rec catalog.Medium) error {
		if c.Release {
			if _, err := v.fence(ctx, c.ID); err != nil {
				return err
			}
			return nbd.ErrDetached
		}
		if err := RequireRecorded(rec, c.Attachment); err != nil {
			return err
		}
		if old := v.attached.find(c.ID); old != nil {
			if old.Generation >= c.Generation {
				return fmt.Errorf("generation %d of an attachment is behind %d: %w", c.Generation, old.Generation, atoll.ErrConflict)
			}
			if err := endSession(ctx, old); err != nil {
				return err
			}
		}
		v.attached.mu.Lock()
		defer v.attached.mu.Unlock()
		v.attached.mu.sessions = append(v.attached.mu.sessions, c)
		return nil
	})
	if err == nil {
		epochs.Role = v.writers.connect(ctx, c)
	}
	return epochs, err
}
