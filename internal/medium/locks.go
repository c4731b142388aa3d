package medium

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// PropLock is the property that has a version's lock: its date and its end in RFC 3339, with a space between. It
// counts only together with FlagLocked, which no client can set.
const PropLock = "atoll.lock"

// lockLimit bounds the writes of a lock, which its caller cannot cancel.
const lockLimit = time.Minute

// Lock returns the version's lock, which is zero if it has none.
func (v *Version) Lock() (l catalog.Lock) {
	if v.Flags&FlagLocked != 0 {
		dated, until, _ := strings.Cut(v.Props[PropLock], " ")
		l.Dated, _ = time.Parse(time.RFC3339, dated) // Only setLock writes the text, and the manifest has a checksum.
		l.Until, _ = time.Parse(time.RFC3339, until)
	}
	return l
}

func (v *Version) setLock(l catalog.Lock) {
	props := map[string]string{}
	maps.Copy(props, v.Props)
	props[PropLock] = l.Dated.Format(time.RFC3339) + " " + l.Until.Format(time.RFC3339Nano)
	v.Props, v.Flags = props, v.Flags|FlagLocked
}

// Lock locks visible versions, each until the time that its number maps to. A lock that lasts longer stays as it is.
// The versions must be in the manifest, and the caller has checked the cluster's cap. Durable on return.
//
// The medium's record gets its lock first, so that the catalog never deletes a medium with a locked version.
// After a crash or a failed write, the record may be locked although no version is.
func (m *Medium) Lock(ctx context.Context, until map[uint64]time.Time) error {
	cat := m.opts.Catalog
	now := cat.Clock().Read()
	lock := func(s *State) error {
		for number, end := range until {
			v := s.Find(number)
			if v == nil || v.Hidden() {
				return fmt.Errorf("version %d: %w", number, atoll.ErrNotExist)
			}
			v.setLock(v.Lock().Extend(end, now))
			if err := v.check(); err != nil {
				return err
			}
		}
		return nil
	}
	release, err := m.keepForLock(ctx, slices.Collect(maps.Keys(until)))
	if err != nil {
		return err
	}
	defer release()
	trial := m.State()
	if err := lock(&trial); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockLimit)
	defer cancel()
	err = m.Update(ctx, func(rec *catalog.Medium) {
		for _, end := range until {
			rec.Lock = rec.Lock.Extend(end, now)
		}
	})
	if err != nil {
		return err
	}
	return m.Edit(ctx, lock) // The manifest repeats the record, where a restore of older metadata finds the lock.
}

// keepForLock refuses the deletion of some versions until release is called. It waits for a manifest that
// is being written, which may delete one of them.
func (m *Medium) keepForLock(ctx context.Context, numbers []uint64) (release func(), err error) {
	if err := acquire(ctx, m.manifests); err != nil {
		return nil, fmt.Errorf("lock versions of medium %v: %w", m.id, err)
	}
	defer func() { <-m.manifests }()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.locking = append(m.mu.locking, numbers...)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, number := range numbers { // Another call may have listed the same number.
			i := slices.Index(m.mu.locking, number)
			m.mu.locking = slices.Delete(m.mu.locking, i, i+1)
		}
	}, nil
}

// checkLocks is the rule for every change of the list of versions: a locked version stays, stays visible, and keeps
// its lock. A deleted medium is exempt, because the catalog has decided that no lock holds it. The caller holds m.mu.
func (m *Medium) checkLocks(before []Version, after *State) error {
	if m.Info().State == catalog.MediumDetached {
		return nil
	}
	now := m.opts.Catalog.Clock().Read()
	for i := range before {
		old := &before[i]
		locking := slices.Contains(m.mu.locking, old.Number)
		if old.Flags&FlagLocked == 0 && !locking || old.Hidden() { // Its lock had ended when it was deleted.
			continue
		}
		v := after.Find(old.Number)
		kept := v != nil && !v.Hidden()
		if locking && !kept {
			return fmt.Errorf("version %d is being locked: %w", old.Number, catalog.ErrLocked)
		}
		if kept && v.Flags&FlagLocked != 0 && v.Props[PropLock] == old.Props[PropLock] {
			continue
		}
		if lock := old.Lock(); lock.Holds(now) && (!kept || !v.Lock().Covers(lock, now)) {
			return lock.Refusal(fmt.Sprint("version ", old.Number), now)
		}
	}
	return nil
}
