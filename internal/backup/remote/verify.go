package remote

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const maxProblems = 100

// Verify checks copies. If any is damaged it returns the result and ErrCorrupt, and notes the
// damage in the store, so that the next Copy sends those data again. Notes on objects that it finds
// sound again are removed. If copies only need archived objects, it returns the result and
// objstore.ErrArchived. That is not noted as damage, because retention deletes damaged copies.
func (r *Remote) Verify(ctx context.Context, o VerifyOptions) (VerifyResult, error) {
	v := &verifier{Remote: r, options: o, progress: &meter{report: o.Progress}}
	copies, err := v.selected(ctx)
	for err == nil && len(copies) > 0 {
		n := 1
		for n < len(copies) && copies[n].id.medium == copies[0].id.medium {
			n++
		}
		err = v.verifyMedium(ctx, copies[0].id.medium, copies[:n])
		copies = copies[n:]
	}
	if err != nil {
		return VerifyResult{}, fmt.Errorf("verify copies: %w", err)
	}
	if v.damagedCopies == 0 && v.archivedCopies > 0 {
		return v.result, fmt.Errorf("%d of %d copies need an object that cannot be read: %w", v.archivedCopies, len(v.result.Copies), objstore.ErrArchived)
	}
	if v.damagedCopies == 0 {
		return v.result, nil
	}
	err = fmt.Errorf("%d of %d copies are damaged (%s): %w", v.damagedCopies, len(v.result.Copies), v.result.Problems[0], atoll.ErrCorrupt)
	if v.markErr != nil {
		v.result.Unnoted = true
		err = fmt.Errorf("%w; that could not be noted in the store, so new copies may be damaged too: %v", err, v.markErr)
	}
	return v.result, err
}

// selected reads the copies that the options select.
func (v *verifier) selected(ctx context.Context) ([]storedCopy, error) {
	if v.options.ID != "" {
		v.partial = true
		c, err := v.loadCopy(ctx, v.options.ID)
		if errors.Is(err, atoll.ErrCorrupt) {
			err = nil
		}
		return []storedCopy{c}, err
	}
	place, err := v.locate(ctx, v.options.Medium)
	if err != nil {
		return nil, err
	}
	refs, err := v.listCopies(ctx, place.familyUnder(refsPrefix))
	if err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(refs, func(f ref) bool { return v.options.Medium != "" && f.id.member() != place })
	v.partial = len(own) < len(refs)
	return v.readCopies(ctx, own)
}

// noteCopies notes every copy of a medium that needs a lost or noted pack, so that retention does
// not count it. The note on the pack alone does not show which those are.
func (r *Remote) noteCopies(ctx context.Context, m mediumDir) error {
	copies, err := r.loadCopies(ctx, m.under(refsPrefix))
	if err != nil {
		return err
	}
	v := &verifier{Remote: r, progress: &meter{}, damageOnly: true}
	if err := v.verifyMedium(ctx, m, copies); err != nil {
		return err
	}
	return v.markErr
}

type verifier struct {
	*Remote
	options        VerifyOptions
	damageOnly     bool // damageOnly saves the request for each archived pack.
	partial        bool // Some copies of the family are not checked.
	progress       *meter
	result         VerifyResult
	damagedCopies  int
	archivedCopies int
	markErr        error

	// The fields below describe the medium that is being checked.
	medium   mediumDir
	noted    markers
	reported markers
	mu       sync.Mutex // mu guards the next three fields and result.Problems while packs are checked.
	badPacks map[packID]*damageError
	archived map[packID]bool
	sound    []string // sound has the damage markers of objects that proved intact.
}

func (v *verifier) verifyMedium(ctx context.Context, m mediumDir, copies []storedCopy) (err error) {
	v.medium, v.reported, v.badPacks, v.sound = m, markers{}, map[packID]*damageError{}, nil
	if v.noted, err = v.listMarkers(ctx, m.under(damagePrefix)); err != nil {
		return err
	}
	v.archived = map[packID]bool{}
	badIndex, archivedIndex := map[copyID]bool{}, map[copyID]bool{}
	err = v.eachPackBatch(ctx, m, func(b *packBatch) error {
		needed := usage{}
		for _, c := range copies {
			if c.record == nil || archivedIndex[c.id] {
				continue
			}
			if err := needed.addIndex(v.readData(ctx, m, c.record.Runs), b); damageOf(err) != nil {
				badIndex[c.id] = true
			} else if errors.Is(err, objstore.ErrArchived) {
				archivedIndex[c.id] = true
				v.addProblem(err.Error())
			} else if err != nil {
				return err
			}
		}
		return v.checkPacks(ctx, b, needed.sorted())
	})
	if err != nil {
		return err
	}
	for _, c := range copies {
		var problems []*damageError
		archived := archivedIndex[c.id]
		suspect := badIndex[c.id] || len(v.badPacks) > 0 || len(v.archived) > 0
		if c.record == nil {
			problems = append(problems, &damageError{c.err, c.id.damage()})
		} else if suspect && !archived {
			if problems, archived, err = v.problemsOf(ctx, c); err != nil {
				return err
			}
		}
		if archived && len(problems) == 0 {
			described := c.describe(v.noted)
			described.Archived = true
			v.count(described)
		} else if err := v.conclude(ctx, c, problems, badIndex[c.id]); err != nil {
			return err
		}
	}
	_ = forEach(ctx, smallRequests, v.sound, v.store.Delete) // A leftover marker only makes a copy send more.
	return nil
}

// checkPacks checks packs, and adds the damaged ones to badPacks.
func (v *verifier) checkPacks(ctx context.Context, b *packBatch, packs []*packUse) error {
	sizes := make([]int64, len(packs))
	for i, use := range packs {
		sizes[i] = int64(use.pack.size)
		if listed := b.packs[use.pack.packID]; len(listed) > 0 {
			sizes[i] = listed[len(listed)-1].Size
		}
		v.result.Objects++
		v.result.Bytes += sizes[i]
		v.progress.add(Progress{Total: sizes[i]})
	}
	return inParallel(ctx, v.workers, len(packs), func(ctx context.Context, reader *packReader, i int) error {
		reader.remote, reader.medium, reader.progress = v.Remote, v.medium, v.progress
		defer v.progress.add(Progress{Done: sizes[i]})
		use := packs[i]
		marker := v.medium.packDamage(use.pack.packID)
		listed := b.packs[use.pack.packID]
		var err error
		// What looks wrong is read in any case: a prune may have replaced it, or someone put it back.
		if v.options.ReadData || v.options.Sample.has(use.pack.packID) || !b.hasWhole(use.pack) || v.noted[marker] {
			err = reader.read(ctx, use.pack.packID, use.slots, func([]piece) error { return nil })
		} else if newest := listed[len(listed)-1]; newest.Archived && !v.damageOnly {
			_, err = v.exists(ctx, newest.Name) // A retrieved object keeps its storage class.
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		if errors.Is(err, objstore.ErrArchived) {
			v.archived[use.pack.packID] = true
			v.addProblem("archived object: " + v.medium.packName(use.pack.packID))
			return nil
		}
		if d := damageOf(err); d != nil {
			v.badPacks[use.pack.packID] = d
			return nil
		}
		if err == nil && v.noted[marker] && !v.partial { // Other copies may need other pages of it.
			v.sound = append(v.sound, marker)
		}
		return err
	})
}

// count adds a copy to the result. The damage of a hidden one is only noted, so that it gets replaced.
func (v *verifier) count(c Copy) {
	switch {
	case c.Hidden:
		return
	case c.Archived:
		v.archivedCopies++
	case c.Damaged:
		v.damagedCopies++
	}
	v.result.Copies = append(v.result.Copies, c)
}

func (v *verifier) addProblem(text string) {
	if len(v.result.Problems) < maxProblems {
		v.result.Problems = append(v.result.Problems, text)
	}
}

// problemsOf returns the damaged objects that a copy needs, and whether it needs archived packs.
func (v *verifier) problemsOf(ctx context.Context, c storedCopy) (problems []*damageError, archived bool, err error) {
	found := map[packID]bool{}
	err = v.readData(ctx, v.medium, c.record.Runs).each(func(e extent) error {
		archived = archived || v.archived[e.pack.packID]
		if v.badPacks[e.pack.packID] != nil {
			found[e.pack.packID] = true
		}
		return nil
	})
	if d := damageOf(err); d != nil {
		problems, err = append(problems, d), nil
	}
	for _, id := range slices.SortedFunc(maps.Keys(found), packID.compare) {
		problems = append(problems, v.badPacks[id])
	}
	return problems, archived, err
}

// conclude adds a copy to the result, and notes its problems in the store.
func (v *verifier) conclude(ctx context.Context, c storedCopy, problems []*damageError, badIndex bool) error {
	described := c.describe(nil)
	if len(problems) == 0 {
		if badIndex { // Some of the copy's packs were not checked.
			return fmt.Errorf("the index of copy %v is readable only at times: %w", c.id, atoll.ErrUnavailable)
		}
		names := []string{c.id.damage()}
		for _, of := range c.record.Runs {
			names = append(names, v.medium.runDamage(of.runID))
		}
		for _, name := range names {
			if v.noted[name] {
				v.sound = append(v.sound, name)
				delete(v.noted, name)
			}
		}
		v.count(described)
		return nil
	}
	there, err := v.exists(ctx, c.id.name(stageCopy))
	if err == nil && !there && v.options.ID != "" {
		err = fmt.Errorf("copy %v was removed meanwhile: %w", c.id, atoll.ErrNotExist)
	}
	if !there { // The copy was removed, so its objects were rightly pruned.
		return err
	}
	described.Damaged = true
	v.count(described)
	var names []string
	for _, d := range problems {
		if !v.reported[d.marker] {
			v.reported[d.marker] = true
			names = append(names, d.marker)
			v.addProblem(d.Error())
		}
	}
	if v.markErr == nil {
		v.markErr = forEach(ctx, smallRequests, append(names, c.id.damage()), v.mark)
	}
	return nil
}
