package remote

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// survey reads the medium's references, and picks the copy's ID, its base, and what it resumes.
func (c *copier) survey(ctx context.Context) error {
	place, err := c.locate(ctx, c.options.Medium)
	if err != nil {
		return err
	}
	c.medium = place.family
	refs, err := c.listRefs(ctx, place.under(refsPrefix))
	if err != nil {
		return err
	}
	damaged, err := c.listMarkers(ctx, c.medium.under(damagePrefix))
	if err != nil {
		return err
	}
	maps.Copy(damaged, c.found)
	c.marked = damaged.packs(c.medium)
	c.id = copyID{c.medium, place.number<<memberShift + 1, newSession()}
	if len(refs) > 0 {
		c.id.sequence = refs[len(refs)-1].id.sequence + 1
	}
	if c.id.member() != place {
		return fmt.Errorf("a medium can be copied %d times to one store: %w", 1<<memberShift-1, atoll.ErrTooLarge)
	}
	if err := c.findBase(ctx, refs, damaged); err != nil {
		return err
	}
	return c.findInterrupted(ctx, refs)
}

// findBase picks the newest copy that is of this version or of one of the bases, and has a sound index.
// Hidden copies are made in any order of versions, so among those and for those it goes by time.
func (c *copier) findBase(ctx context.Context, refs []ref, damaged markers) error {
	distance := func(rec *record) time.Duration { return rec.Time.Sub(c.options.Time).Abs() }
	newer := 0
	for _, f := range slices.Backward(refs) {
		if f.stage != stageCopy {
			continue
		}
		rec, err := c.getRecord(ctx, f.Name)
		if err != nil && !isDamage(err) {
			return err
		}
		found := storedCopy{id: f.id, record: rec}
		intact := err == nil && !damaged.anyRun(c.medium, rec.Runs)
		offered := intact && rec.Version != c.options.Version && slices.Contains(c.options.Bases, rec.Version)
		usable := offered || intact && c.sameVersion(rec)
		exact := usable && c.sameVersion(rec) && rec.Hidden == c.options.Hidden
		nearer := usable && (c.base.record == nil || distance(rec) < distance(c.base.record))
		if exact || nearer {
			c.base, c.baseCurrent = found, (newer == 0 || rec.Hidden) && !damaged[f.id.damage()]
			c.result.Base = rec.Version
		}
		if !found.hidden() {
			newer++
		}
		inOrder := usable && !rec.Hidden && !c.options.Hidden
		if exact || inOrder || newer == candidates || len(c.options.Bases) == 0 {
			break
		}
	}
	if c.base.record == nil && c.options.Origin != "" {
		return c.buildOnOrigin(ctx, damaged)
	}
	return nil
}

func (c *copier) sameVersion(rec *record) bool {
	return rec.Version == c.options.Version && rec.Size == c.src.Size()
}

// findInterrupted finds the unfinished copies, and takes over the sessions of those of this version.
func (c *copier) findInterrupted(ctx context.Context, refs []ref) error {
	for _, f := range slices.Backward(refs) {
		if f.stage != stageBegun {
			continue
		}
		c.superseded = append(c.superseded, f.Name)
		if len(c.superseded) > candidates {
			continue
		}
		rec, err := c.getRecord(ctx, f.Name)
		if err != nil && !isDamage(err) {
			return err
		}
		if err == nil && rec.Hidden != c.options.Hidden { // A parent's and a clone's jobs must not fence each other.
			c.superseded = c.superseded[:len(c.superseded)-1]
			continue
		}
		if err != nil || !c.sameVersion(rec) {
			continue
		}
		// Only a pack of its own shows that its writer had checked what it took over (rule 2).
		sent := false
		err = c.store.List(ctx, c.medium.sessionPrefix(f.id.session), "", func(objstore.Object) bool {
			sent = true
			return false
		})
		if err != nil {
			return err
		}
		if !sent {
			c.emptyAttempts = append(c.emptyAttempts, f.Name)
			continue
		}
		c.resumed = append(c.resumed, f.Name)
		for _, session := range rec.Sessions {
			if !slices.Contains(c.sessions, session) && len(c.sessions) < maxSessions-1 {
				c.sessions = append(c.sessions, session)
			}
		}
	}
	return nil
}

// checkBase puts into badPacks the packs of the base that are marked as damaged, or are seen to be lost.
func (c *copier) checkBase(ctx context.Context) error {
	c.badPacks = map[packID]bool{}
	if c.base.record == nil {
		return nil
	}
	index := func() cursor {
		return c.readData(ctx, c.medium, c.base.record.Runs).filter(func(e *extent) bool {
			if c.marked[e.pack.packID] {
				c.badPacks[e.pack.packID] = true
			}
			return true
		})
	}
	err := c.findLost(ctx, c.medium, c.medium.under(packsPrefix), index, func(id packID) { c.badPacks[id] = true })
	if errors.Is(err, objstore.ErrArchived) { // The base's index cannot be read, so everything is sent.
		c.base, c.baseCurrent, c.result.Base = storedCopy{}, false, ""
		return nil
	}
	if damageOf(err) != nil {
		if there, lookErr := c.exists(ctx, c.base.id.name(stageCopy)); lookErr == nil && !there {
			return errBaseGone
		}
	}
	return err
}

// resumedPages returns what the resumed sessions have sent. Whatever their base was, those are
// pages of this version.
func (c *copier) resumedPages(ctx context.Context) cursor {
	all := sliceCursor()
	for _, session := range c.sessions {
		all = overlay(all, c.sessionPages(ctx, session))
	}
	return all
}

// sessionPages reads the tables of a session's packs, which ascend with their numbers. Packs that
// are archived, damaged or marked so are left out, and so their pages are sent again.
func (c *copier) sessionPages(ctx context.Context, session uint64) cursor {
	var listed []generation
	var after string
	var end uint64
	table, done := sliceCursor(), false
	return func() (extent, error) {
		for {
			if e, _ := table(); e.count > 0 && e.page >= end {
				end = e.end()
				return e, nil
			}
			if len(listed) == 0 && !done {
				err := c.store.List(ctx, c.medium.sessionPrefix(session), after, func(o objstore.Object) bool {
					if g, ok := c.medium.parseGeneration(o); ok && g.dropped == 0 && !g.Archived {
						listed, after = append(listed, g), g.Name
					}
					return len(listed) < 250
				})
				if err != nil {
					return extent{}, err
				}
			}
			done = len(listed) == 0
			if done {
				return extent{}, nil
			}
			g := listed[0]
			listed, table = listed[1:], sliceCursor()
			p, err := c.openPack(ctx, c.medium, g.id, g.Name)
			if err != nil && !isDamage(err) {
				return extent{}, err
			}
			if err == nil && p.size() == g.Size && !c.marked[g.id] {
				table = sliceCursor(p.in(packRef{g.id, uint16(p.pages), uint32(g.Size)})...)
				c.resumedBytes += g.Size
			}
		}
	}
}
