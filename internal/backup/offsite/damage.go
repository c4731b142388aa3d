package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// verdicts has what a job has just found out about copies, by their IDs. The store may not know it.
type verdicts map[string]verdict

type verdict struct {
	damaged, archived bool
	conclusive        bool // All data of the copy were read, and any damage was noted in the store.
}

// Reconcile brings the records of the media in st into agreement with the store. It returns the
// names of those whose last good copy is damaged or gone.
func Reconcile(ctx context.Context, cat *catalog.Catalog, st *catalog.State, store *Store) ([]string, error) {
	return reconcile(ctx, cat, st, store, "", nil)
}

// reconcile is Reconcile for one source, or for all if that is empty.
func reconcile(ctx context.Context, cat *catalog.Catalog, st *catalog.State, store *Store, source string, found verdicts) (names []string, err error) {
	list, err := store.Listing(ctx, source)
	if err != nil {
		return nil, err
	}
	byPrefix, keys := map[string][]Copy{}, map[string]string{} // An unreadable copy has an ID, but no source.
	for _, h := range list.media {
		keys[h.source] = remote.MediumKey(h.copies[0].ID)
		byPrefix[keys[h.source]] = h.copies
	}
	for key, state := range st.RemoteCopies.All() {
		own := sourceName(st.Cluster.ID, key.Medium)
		if key.Remote != store.name || source != "" && source != own {
			continue
		}
		last, damage, lost := assess(state, byPrefix[cmp.Or(keys[own], remote.MediumKey(state.Last.ID), store.IDPrefix(own))], found)
		if last.ID == state.Last.ID && damage == state.Damage {
			continue
		}
		applied := false
		rec, err := cat.Medium(ctx, key.Medium)
		if err == nil {
			_, err = cat.UpdateRemoteCopy(ctx, rec, key.Remote, func(c *catalog.RemoteCopy) {
				unnoted := c.Damage.Unnoted // Another job may have changed this.
				if damage.Unnoted != state.Damage.Unnoted {
					unnoted = damage.Unnoted
				}
				applied = c.Last.ID == state.Last.ID
				if applied { // Otherwise a copy has ended meanwhile.
					c.Last, c.Damage = last, damage
				}
				c.Damage.Unnoted = unnoted
			})
		}
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return nil, err
		}
		if lost && applied {
			names = append(names, state.Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// assess returns the last good copy and the damage of a medium, given its copies with the oldest
// first. lost says that the copy in state is no longer good.
func assess(state catalog.RemoteCopy, copies []Copy, found verdicts) (last catalog.GoodCopy, damage catalog.CopyDamage, lost bool) {
	lost = state.Last.ID != ""
	damage.Unnoted = slices.ContainsFunc(copies, func(c Copy) bool {
		newlyDamaged := found[c.ID].damaged && !c.Damaged
		return newlyDamaged || state.Damage.Unnoted && !found[c.ID].conclusive
	})
	for _, c := range copies {
		verdict, checked := found[c.ID]
		checkedBefore := state.Damage.Unnoted && c.ID == state.Last.ID
		suspect := damage.Unnoted && !checked && !checkedBefore
		c.Damaged = c.Damaged || verdict.damaged || suspect
		damage.Newest = errors.Is(c.Restorable(), atoll.ErrCorrupt)
		if damage.Newest {
			damage.Copies++
		} else if c.Restorable() == nil && !verdict.archived {
			last, lost = c.good(), lost && c.ID != state.Last.ID
		}
	}
	if repaired := state.Damage.Newest && !damage.Newest; !lost && !repaired && !state.Damage.Unnoted {
		last = state.Last
	}
	return last, damage, lost
}

// recordDamage updates the records after a job has found or replaced damaged copies of a source,
// or of any if that is empty. The job's own result matters more than a failure here.
func (r *Runner) recordDamage(ctx context.Context, store *Store, source string, damagedIDs ...string) {
	found := verdicts{}
	for _, id := range damagedIDs {
		found[id] = verdict{damaged: true}
	}
	if _, err := reconcile(ctx, r.cat, r.cat.State(), store, source, found); err != nil && ctx.Err() == nil {
		r.opts.Log.Warn("damaged copies not recorded", "remote", store.name, "err", err)
	}
}

// noteKnownDamage stores the notes for which the store had no space, so that a new copy does not
// build on damaged data. It has to read the medium's data to find them again.
func (r *Runner) noteKnownDamage(ctx context.Context, store *Store, j *job, source string) error {
	if !r.copyState(j).Damage.Unnoted {
		return nil
	}
	full := fmt.Errorf("note damage in the store: %w", atoll.ErrNoSpace)
	err := store.WithProbe(ctx, func(probe string) error {
		if probe == "" {
			return full
		}
		return nil
	})
	if err != nil {
		return err
	}
	if _, err = r.readAll(ctx, store, source); err == nil && r.copyState(j).Damage.Unnoted {
		return full
	}
	return err
}

// readAll verifies all data of a source, and records the result. Damage is not an error.
func (r *Runner) readAll(ctx context.Context, store *Store, source string) (verdicts, error) {
	result, err := store.Verify(ctx, remote.VerifyOptions{Medium: source, ReadData: true})
	if err != nil && len(result.Copies) == 0 {
		return nil, err
	}
	found := verdictsOf(result, true)
	_, err = reconcile(ctx, r.cat, r.cat.State(), store, source, found)
	return found, err
}

// verdictsOf returns what a verification has proved. Only one that read all data proves a copy intact.
func verdictsOf(result remote.VerifyResult, readData bool) verdicts {
	found := verdicts{}
	for _, c := range result.Copies {
		if c.Damaged || c.Archived || readData {
			found[c.ID] = verdict{damaged: c.Damaged, archived: c.Archived, conclusive: readData && (!c.Damaged || !result.Unnoted)}
		}
	}
	return found
}

func (r *Runner) copyState(j *job) catalog.RemoteCopy {
	return r.cat.State().RemoteCopies.Get(catalog.RemoteCopyKey{Medium: j.Medium, Remote: j.Remote})
}
