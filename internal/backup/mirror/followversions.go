package mirror

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/medium"
)

// A version that has arrived goes on following its original: in its attributes, which are its name, memo, protection and
// release, in its lock, and in being deleted. versions.go decides what has to change, and this file stores it.

// refresh reads the source's versions, and gives their attributes and locks to the copies that are here. c.source is
// nil if the maker of the snapshot offers no versions.
func (c *versionCopier) refresh(ctx context.Context, snapshot string) (err error) {
	c.source, err = c.peer.listVersions(ctx, c.mirror, c.index, snapshot)
	c.snapshotNumber = c.source[snapshot].GetNumber()
	if err != nil || c.source == nil {
		return err
	}
	if trial := c.local.State(); c.applyAttributes(&trial) { // Most lists change nothing, and then nothing is written.
		if err := c.edit(ctx, func(st *medium.State) { c.applyAttributes(st) }); err != nil {
			return err
		}
	}
	return c.followLocks(ctx)
}

// show makes a whole copy of v visible, in the same edit that gives it its attributes (MR11), and then locks it.
func (c *versionCopier) show(ctx context.Context, number uint64, v *atollv1.Version) error {
	err := c.edit(ctx, func(st *medium.State) {
		if made := st.Find(number); made != nil {
			made.Flags, made.Props = made.Flags&^medium.FlagInternal, copyProps(v)
			c.applyAttributes(st)
		}
	})
	if err != nil {
		return err
	}
	return c.followLocks(ctx)
}

func (c *versionCopier) applyAttributes(st *medium.State) (changed bool) {
	return c.source.applyAttributes(c.term(), c.local.ID(), st)
}

// term identifies the mirror and the time since its roles last changed. A copy records the term in which the source has
// listed it, and is deleted only if a list of the same term lacks it (MR10). After a change of roles, the new source may
// lack a version only because it never received it.
func (c *versionCopier) term() string { return fmt.Sprint(c.mirror.ID, "/", c.mirror.Since.UnixNano()) }

// followLocks locks the versions here for as long as the source does, but no longer than this cluster's cap allows.
func (c *versionCopier) followLocks(ctx context.Context) error {
	st, now := c.manager.cat.State(), c.manager.cat.Clock().Now()
	wanted := c.source.longerLocks(c.local.ID(), c.local.State(), now, now.Add(st.LongestLock()))
	if len(wanted) == 0 {
		return nil
	}
	if err := c.local.Volume().Settled(ctx); err != nil {
		return err
	}
	return c.local.Medium().Lock(ctx, wanted)
}

// removeDeleted deletes the versions that the source has deleted, and the partial versions that are not wanted any more.
func (c *versionCopier) removeDeleted(ctx context.Context) error {
	wanted := map[string]bool{}
	for _, v := range c.missing() {
		wanted[sourceID(v)] = true
	}
	if err := dropPartials(ctx, c.local, func(p partialVersion) bool { return !wanted[p.target()] && !p.ofSnapshot() }); err != nil {
		return err
	}
	numbers, err := c.deletable(ctx)
	if err != nil || len(numbers) == 0 {
		return err
	}
	err = c.edit(ctx, func(st *medium.State) {
		for _, n := range numbers {
			if v := st.Find(n); v != nil {
				followProtection(v, false)
			}
		}
	})
	if err != nil {
		return err
	}
	return c.local.Volume().DeleteVersions(ctx, numbers)
}

// deletable returns the numbers of the versions that the source has deleted and that can go now. One that is locked, or
// that a clone, a reader or a copy to a store uses, waits for a later snapshot.
func (c *versionCopier) deletable(ctx context.Context) ([]uint64, error) {
	numbers, st := c.source.removed(c.term(), c.local.ID(), c.local.State()), c.manager.cat.State()
	if len(numbers) == 0 || st.DeletionPaused() {
		return nil, nil
	}
	pins, err := c.local.Medium().Pins(ctx)
	if err != nil {
		return nil, err
	}
	copied := st.VersionsForRemotes(c.local.ID())
	have, now := c.local.State(), c.manager.cat.Clock().Read()
	return slices.DeleteFunc(numbers, func(n uint64) bool {
		v := have.Find(n)
		return pins[n] > 0 || copied[n] || v == nil || v.Lock().Holds(now)
	}), nil
}

// edit changes the medium's list of versions durably.
func (c *versionCopier) edit(ctx context.Context, change func(*medium.State)) error {
	if err := c.local.Volume().Settled(ctx); err != nil {
		return err
	}
	return c.local.Medium().Edit(ctx, func(st *medium.State) error {
		change(st)
		return nil
	})
}
