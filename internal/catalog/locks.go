package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
)

// MaxLock is the longest lock in a cluster that has no cap of its own.
const MaxLock = 100 * 366 * 24 * time.Hour

// ErrLocked is wrapped by every refusal that a lock causes. It is of the kind ErrBusy.
var ErrLocked = fmt.Errorf("%w", atoll.ErrBusy)

// Lock keeps data until a date. The zero value keeps nothing.
type Lock struct {
	Dated time.Time `json:"dated"` // Until was set at this time.
	Until time.Time `json:"until"`
}

// End returns when the lock ends. That is later than Until by the time that the cluster has not seen pass.
func (l Lock) End(now clock.Reading) time.Time {
	if l.Until.IsZero() {
		return time.Time{}
	}
	return now.Postponed(l.Dated, l.Until)
}

// Holds reports whether the lock has yet to end, by the slowest server's clock.
func (l Lock) Holds(now clock.Reading) bool { return !l.Until.IsZero() && !now.Reached(l.End(now)) }

// Extend returns a lock that lasts as long as l, and at least until a time.
func (l Lock) Extend(until time.Time, now clock.Reading) Lock {
	if !until.After(l.Until) { // End is no measure, because a jump can be taken back.
		return l
	}
	if end := l.End(now); end.After(until) {
		until = end
	}
	return Lock{Dated: now.Now.UTC().Round(0), Until: until.UTC().Round(0)}
}

// Covers reports whether l can replace another lock without shortening it.
func (l Lock) Covers(other Lock, now clock.Reading) bool {
	return !other.Holds(now) || !l.End(now).Before(other.End(now))
}

// Refusal returns the error with which a lock that holds keeps something, such as `version 3`.
func (l Lock) Refusal(what string, now clock.Reading) error {
	return fmt.Errorf("%s is locked until %s: %w", what, l.End(now).UTC().Format(time.RFC3339), ErrLocked)
}

// HoldsLocks reports whether a medium may have locked data. Every guard asks it that keeps a credential from
// weakening what such data relies on, such as redundancy, disks and servers.
func (m *Medium) HoldsLocks(now clock.Reading) bool {
	return (m.State == MediumLive || m.State == MediumTrashed) && m.Lock.Holds(now) || m.HasObjectLock()
}

// LongestLock returns the cluster's cap on the length of locks.
func (st *State) LongestLock() time.Duration {
	if st.Overrides.MaxLock > 0 {
		return st.Overrides.MaxLock
	}
	return MaxLock
}

// CheckLockLength returns ErrInvalid if a lock that is set now must not last so long. It tolerates a client's clock
// that is up to clock.MaxSkew ahead.
func (st *State) CheckLockLength(length time.Duration) error {
	switch {
	case length <= st.LongestLock()+clock.MaxSkew:
		return nil
	case st.Overrides.MaxLock > 0:
		return fmt.Errorf("the cluster's setting max-lock allows locks of at most %s: %w", atoll.FormatDuration(st.Overrides.MaxLock), atoll.ErrInvalid)
	}
	return fmt.Errorf("a lock can last at most 100 years: %w", atoll.ErrInvalid)
}

// RefuseLocked returns ErrLocked if a version's lock keeps a medium from being deleted.
func (c *Tree) RefuseLocked(m Medium) error {
	if now := c.clock.Read(); m.Lock.Holds(now) {
		return m.Lock.Refusal(fmt.Sprintf("a version of %q", m.Name), now)
	}
	return nil
}

// checkLocks is K10. Its caller replaces the record old with m in a transaction on old's revision.
func (c *Tree) checkLocks(ctx context.Context, old, m Medium) error {
	deleted := m.State != old.State && m.State == MediumDetached
	if deleted || !m.Lock.Covers(old.Lock, c.clock.Read()) {
		return c.RefuseLocked(old)
	}
	// A restored catalog repeats changes that were checked when they were made. No medium is open meanwhile.
	if m.Policy.spares() >= old.Policy.spares() || c.State().Restored != nil {
		return nil
	}
	holder, found, err := c.lockedDependent(ctx, old)
	if found {
		err = fmt.Errorf("%s survives fewer failures than %s, and %q holds locks: %w", m.Policy.Redundancy(), old.Policy.Redundancy(), holder.Name, ErrLocked)
	}
	return err
}

// spares returns how many nodes sealed data can lose.
func (p Policy) spares() int {
	if p.IsCoded() {
		return p.Parity
	}
	return p.Replicas - 1
}

// lockedDependent finds a medium that holds locks and reads m's segments: m itself, or a clone of any depth.
func (c *Tree) lockedDependent(ctx context.Context, m Medium) (holder Medium, found bool, err error) {
	if m.HoldsLocks(c.clock.Read()) {
		return m, true, nil
	}
	pins, err := c.Pins(ctx, m.ID)
	if err != nil || len(pins) == 0 {
		return Medium{}, false, err
	}
	locked, err := c.LockedMedia(ctx)
	for _, clone := range locked {
		if slices.ContainsFunc(clone.Ancestors, func(a Ancestor) bool { return a.Medium == m.ID }) {
			return clone, true, nil
		}
	}
	return Medium{}, false, err
}

// LockedMedia returns the media that hold locks, also those in the trash. It reads the records of all media.
func (c *Tree) LockedMedia(ctx context.Context) (locked []Medium, err error) {
	now := c.clock.Read()
	err = c.media.EachRecord(ctx, func(m Medium) error {
		if m.HoldsLocks(now) {
			locked = append(locked, m)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("look for locks: %w", err)
	}
	return locked, nil
}

// UnlockLost is the only exception to K10: it takes the lock from the record of a medium that has DefectLost, so
// that the medium can be deleted. It reports whether it has done so.
func (c *Tree) UnlockLost(ctx context.Context, id atoll.MediumID) (unlocked bool, err error) {
	if _, lost := c.State().Defects[DefectKey{Medium: id, Code: DefectLost}]; !lost {
		return false, nil
	}
	_, err = c.changeRecord(ctx, recordKey(id), nil, func(m *Medium, _ bool) (bool, error) {
		unlocked = m.Lock.Holds(c.clock.Read()) || m.HasObjectLock()
		*m = m.WithoutObjectLock()
		m.Lock = Lock{}
		return unlocked, nil
	})
	if err != nil {
		return false, fmt.Errorf("unlock medium %v: %w", id, err)
	}
	return unlocked, nil
}
