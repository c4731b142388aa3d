package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// copyAttempts bounds how often a copy begins again because its base went or was damaged.
	copyAttempts = 4
	// candidates is how many of a medium's newest copies are considered as a base, or to be resumed.
	candidates = 256
)

var errBaseGone = fmt.Errorf("what it builds on was removed meanwhile: %w", atoll.ErrConflict)

// Copy stores a version. It resumes an interrupted copy of the same Version, and returns the
// existing copy if the newest one is of that Version and sound. It fails with ErrConflict if a later
// Copy of the medium has superseded it, or Prune has given it up.
func (r *Remote) Copy(ctx context.Context, src Source, o CopyOptions) (CopyResult, error) {
	if err := checkCopy(src, o.Description); err != nil {
		return CopyResult{}, err
	}
	err := r.identify(ctx)
	found := markers{}
	for attempt := 1; err == nil; attempt++ {
		c := &copier{
			Remote: r, src: src, options: o, found: found,
			progress: &meter{report: o.Progress},
		}
		if err = c.run(ctx); err == nil {
			return c.result, nil
		}
		if attempt == copyAttempts {
			break
		}
		if d := damageOf(err); d != nil {
			found[d.marker] = true
			err = r.mark(ctx, d.marker)
		} else if errors.Is(err, errBaseGone) {
			err = nil
		}
	}
	return CopyResult{}, fmt.Errorf("copy to the store: %w", err)
}

func checkCopy(src Source, d Description) error {
	for _, name := range []string{d.Medium, d.Version} {
		if name == "" || len(name) > MaxName || !utf8.ValidString(name) {
			return fmt.Errorf("a copy's medium and version are 1 to %d bytes of UTF-8: %w", MaxName, atoll.ErrInvalid)
		}
	}
	if len(d.Metadata) > MaxMetadata {
		return fmt.Errorf("a copy's metadata have %d bytes, and the limit is %d: %w", len(d.Metadata), MaxMetadata, atoll.ErrTooLarge)
	}
	if !validSize(src.Size()) {
		return fmt.Errorf("cannot copy a medium of %d bytes: %w", src.Size(), atoll.ErrInvalid)
	}
	return nil
}

// copier is one attempt at a copy.
type copier struct {
	*Remote
	src      Source
	options  CopyOptions
	medium   mediumDir
	progress *meter
	found    markers // found is the damage that earlier attempts have met.

	id            copyID
	base          storedCopy      // base.record is nil if there is no base.
	baseCurrent   bool            // base is not known to be damaged, and is hidden or the newest listed copy.
	marked        map[packID]bool // These packs are marked as damaged.
	badPacks      map[packID]bool // These packs of base are damaged or lost.
	resumed       []string        // resumed has the references of interrupted copies of this version.
	sessions      []uint64        // sessions has the sessions of the resumed copies.
	resumedBytes  int64           // resumedBytes is the size of the resumed packs.
	emptyAttempts []string        // emptyAttempts has the references of interrupted copies that sent nothing.
	fenced        atomic.Bool     // The references in resumed are deleted.
	superseded    []string        // superseded has the references of all unfinished copies.
	result        CopyResult
}

func (c *copier) run(ctx context.Context) error {
	if err := c.survey(ctx); err != nil {
		return err
	}
	if err := c.checkBase(ctx); err != nil {
		return err
	}
	if len(c.badPacks) > 0 {
		if err := c.noteCopies(ctx, c.medium); err != nil {
			return err
		}
	}
	if c.baseWillDo() {
		c.result.Copy = c.base.record.describe(c.base.id)
		c.discard(ctx, c.superseded...)
		return nil
	}
	rec := &record{
		Medium: c.options.Medium, Version: c.options.Version, Time: c.options.Time.UTC(), Metadata: c.options.Metadata,
		Size: c.src.Size(), Sessions: append(slices.Clone(c.sessions), c.id.session), Origin: c.options.Origin, Hidden: c.options.Hidden,
	}
	if c.base.record != nil {
		rec.Runs = c.base.record.Runs
	}
	if err := c.begin(ctx, rec); err != nil {
		return err
	}
	index := &runWriter{remote: c.Remote, medium: c.medium, run: run{runID: runID{c.id.session, 0}}}
	if err := c.send(ctx, index); err != nil {
		return c.explain(ctx, err)
	}
	runs, err := index.finish(ctx, rec.Runs)
	if err == nil {
		runs, err = c.compact(ctx, c.medium, runs, runID{c.id.session, 1})
	}
	if err != nil {
		return c.explain(ctx, err)
	}
	if err := c.commit(ctx, rec, index.run, runs); err != nil {
		return err
	}
	if !slices.Contains(runs, index.run) {
		for block := range index.run.Blocks {
			c.discard(ctx, c.medium.blockName(index.run.runID, block))
		}
	}
	return nil
}

// baseWillDo reports whether the base is the very copy that is asked for.
func (c *copier) baseWillDo() bool {
	rec, o := c.base.record, c.options
	if !c.baseCurrent || len(c.badPacks) > 0 {
		return false
	}
	same := rec.Version == o.Version && rec.Origin == o.Origin && rec.Hidden == o.Hidden
	return same && (rec.Hidden || bytes.Equal(rec.Metadata, o.Metadata))
}

// begin stores the reference that holds the base and the resumed sessions (rule 2).
func (c *copier) begin(ctx context.Context, rec *record) error {
	if err := c.putRecord(ctx, c.id.name(stageBegun), rec); err != nil {
		return err
	}
	holders := slices.Clone(c.resumed)
	if c.base.record != nil {
		holders = append(holders, c.base.id.name(stageCopy))
	}
	for _, name := range holders {
		there, err := c.exists(ctx, name)
		if there {
			continue
		}
		c.discard(ctx, c.id.name(stageBegun))
		if err != nil {
			return err
		}
		return errBaseGone
	}
	c.discard(ctx, c.emptyAttempts...)
	return nil
}

// commit completes the copy. The begun reference may be deleted by others at any time, so the last
// step is covered by one that they leave alone for a day.
func (c *copier) commit(ctx context.Context, begun *record, own run, runs []run) error {
	if err := c.held(ctx, stageBegun); err != nil {
		return err
	}
	if err := c.putRecord(ctx, c.id.name(stageCommit), begun); err != nil {
		return err
	}
	err := c.held(ctx, stageBegun)
	if err == nil {
		err = c.checkStored(ctx, begun.Sessions, own, runs)
	}
	if err != nil {
		c.discard(ctx, c.id.name(stageCommit))
		return err
	}
	rec := *begun
	rec.Sent, rec.Finished, rec.Runs, rec.Sessions = c.result.Sent, time.Now().UTC(), runs, nil
	if err := c.putRecord(ctx, c.id.name(stageCopy), &rec); err != nil {
		if errors.Is(err, atoll.ErrNoSpace) { // The store has refused the reference, so there is nothing to cover.
			c.discard(ctx, c.id.name(stageCommit))
		}
		return err
	}
	if err := c.held(ctx, stageCommit); err != nil {
		c.discard(ctx, c.id.name(stageCopy))
		return err
	}
	c.result.Copy = rec.describe(c.id)
	c.discard(ctx, append(c.superseded, c.id.name(stageBegun), c.id.name(stageCommit))...)
	return nil
}

// checkStored looks for the packs of the copy's own run, and for the run that it has merged. A store
// can break rule 1: a request that had timed out may store begun again after a prune has acted.
func (c *copier) checkStored(ctx context.Context, sessions []uint64, own run, runs []run) (err error) {
	lost := false
	for _, session := range sessions {
		index := func() cursor {
			return c.readRun(ctx, c.medium, own).filter(func(e *extent) bool { return e.pack.session == session })
		}
		if err == nil {
			err = c.findLost(ctx, c.medium, c.medium.sessionPrefix(session), index, func(packID) { lost = true })
		}
	}
	for _, of := range runs {
		if err == nil && of.Session == c.id.session && of != own {
			err = c.readRun(ctx, c.medium, of).each(func(extent) error { return nil })
		}
	}
	if lost || damageOf(err) != nil {
		return fmt.Errorf("objects that this copy has stored are gone, damaged or archived; the next copy sends them again: %w", atoll.ErrConflict)
	}
	return err
}

// held checks that one of the copy's own references is still there.
func (c *copier) held(ctx context.Context, s stage) error {
	there, err := c.exists(ctx, c.id.name(s))
	if err == nil && !there {
		err = fmt.Errorf("a later copy has superseded this one, or a prune has given it up: %w", atoll.ErrConflict)
	}
	return err
}

// explain distinguishes damage from what a prune has rightly removed after the copy was superseded.
func (c *copier) explain(ctx context.Context, err error) error {
	if damageOf(err) != nil {
		if err := c.held(ctx, stageBegun); err != nil {
			return err
		}
	}
	return err
}

// discard deletes objects that a later Prune would delete too, so a failure does not matter.
func (c *copier) discard(ctx context.Context, names ...string) {
	_ = forEach(ctx, smallRequests, names, c.store.Delete)
}
