package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Prune frees the space that no copy needs: it deletes unused objects, and rewrites packs of which
// half or more is unused. If a medium's references or indexes are damaged, it leaves that medium
// alone, goes on with the others, and returns the result and ErrCorrupt; likewise ErrBusy if a
// medium's copies keep changing, and objstore.ErrArchived if its indexes are archived.
func (r *Remote) Prune(ctx context.Context, o PruneOptions) (PruneResult, error) {
	if o.Grace < 0 {
		return PruneResult{}, fmt.Errorf("negative grace period: %w", atoll.ErrInvalid)
	}
	p := &pruner{Remote: r, grace: cmp.Or(o.Grace, DefaultGrace), progress: &meter{report: o.Progress}}
	if err := cmp.Or(p.run(ctx, o.Medium), p.skipped); err != nil {
		return p.result, fmt.Errorf("prune: %w", err)
	}
	return p.result, nil
}

type pruner struct {
	*Remote
	grace     time.Duration
	progress  *meter
	storeTime time.Time // storeTime is zero until it is needed.

	medium    mediumDir
	records   map[string]*record // The key is the name of the reference.
	notedPack atomic.Bool        // A pack of medium was found damaged.

	mu      sync.Mutex
	result  PruneResult
	skipped error // skipped is the first damage that was skipped, or else the error of a busy medium.
}

func (p *pruner) run(ctx context.Context, medium string) error {
	if err := p.identify(ctx); err != nil {
		return err
	}
	place, err := p.locate(ctx, medium)
	media := []mediumDir{place.family}
	if medium == "" {
		media, err = p.listMedia(ctx)
	}
	if err != nil {
		return err
	}
	for _, m := range media {
		p.medium, p.records = m, map[string]*record{}
		err := p.pruneMedium(ctx)
		if p.notedPack.Swap(false) {
			err = cmp.Or(unlessFull(p.noteCopies(ctx, m)), err)
		}
		if errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrBusy) || errors.Is(err, objstore.ErrArchived) {
			p.passOver(err)
		} else if err != nil {
			return err
		}
	}
	var old []objstore.Object
	err = p.store.List(ctx, objstore.TempPrefix, "", func(o objstore.Object) bool {
		if time.Since(o.Modified) > p.grace {
			old = append(old, o)
		}
		return len(old) < p.batchPacks
	})
	if err != nil {
		return err
	}
	for _, o := range old {
		if err := p.removeIfOlder(ctx, o, o, p.grace); err != nil {
			return err
		}
	}
	return nil
}

// unlessFull drops ErrNoSpace, which must not end a prune.
func unlessFull(err error) error {
	if errors.Is(err, atoll.ErrNoSpace) {
		return nil
	}
	return err
}

// mediumPrefixes returns the prefixes under which each medium has a directory.
func mediumPrefixes() []string {
	return []string{refsPrefix, indexPrefix, packsPrefix, damagePrefix, labelsPrefix, leasesPrefix, locksPrefix}
}

// listMedia returns the media that have any object, with a request for each.
func (p *pruner) listMedia(ctx context.Context) ([]mediumDir, error) {
	media := map[mediumDir]bool{}
	for _, prefix := range mediumPrefixes() {
		for after, more := "", true; more; {
			more = false
			err := p.store.List(ctx, prefix, after, func(o objstore.Object) bool {
				name, _, inside := strings.Cut(strings.TrimPrefix(o.Name, prefix), "/")
				if m := mediumDir(name); inside && m.valid() {
					media[m], after, more = true, m.under(prefix)+afterAll, true
				}
				return !more
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return slices.Sorted(maps.Keys(media)), nil
}

func (p *pruner) pruneMedium(ctx context.Context) error {
	if err := p.expire(ctx); err != nil {
		return err
	}
	if _, err := p.expireLeases(ctx, p.medium.under(leasesPrefix)); err != nil {
		return err
	}
	noted, err := p.listMarkers(ctx, p.medium.under(damagePrefix))
	if err != nil {
		return err
	}
	err = p.eachPackBatch(ctx, p.medium, func(b *packBatch) error {
		held, err := p.holdings(ctx, b)
		if err != nil {
			return err
		}
		for id := range noted.packs(p.medium) {
			if held.packs[id] != nil || held.sessions[id.session] {
				delete(noted, p.medium.packDamage(id))
			}
		}
		return p.prunePacks(ctx, b, held)
	})
	if err != nil {
		return err
	}
	labels, err := p.listMarkers(ctx, p.medium.under(labelsPrefix))
	if err != nil {
		return err
	}
	locks, err := p.listLockNotes(ctx, p.medium.under(locksPrefix))
	if err != nil {
		return err
	}
	held, err := p.pruneIndex(ctx)
	if err != nil {
		return err
	}
	// What is left of the notes is about objects that nobody needs any more.
	for id := range held.runs {
		delete(noted, p.medium.runDamage(id))
	}
	members := map[member]bool{}
	for _, f := range held.refs {
		delete(noted, f.id.damage())
		delete(locks, f.id)
		members[f.id.member()] = true
	}
	unused := slices.Collect(maps.Keys(noted))
	for _, notes := range locks {
		for _, n := range notes {
			if !n.whole() || n.until < time.Now().Unix() { // Lock reports the others as losses.
				unused = append(unused, n.name())
			}
		}
	}
	for name := range labels {
		place, _, ok := parseLabelName(name)
		if ok && !members[place] {
			unused = append(unused, name)
		}
	}
	return forEach(ctx, smallRequests, unused, p.store.Delete)
}

// expire gives up the unfinished copies that have sent nothing for the grace period, and unused origins.
func (p *pruner) expire(ctx context.Context) error {
	refs, err := p.listRefs(ctx, p.medium.under(refsPrefix))
	if err != nil {
		return err
	}
	for _, f := range refs {
		switch f.stage {
		case stageBegun:
			newest := f.Object
			if time.Since(newest.Modified) > p.grace {
				err = p.store.List(ctx, p.medium.sessionPrefix(f.id.session), "", func(o objstore.Object) bool {
					if o.Modified.After(newest.Modified) {
						newest = o
					}
					return time.Since(newest.Modified) > p.grace
				})
			}
			if err == nil {
				err = p.removeIfOlder(ctx, f.Object, newest, p.grace)
			}
		case stageCommit:
			err = p.removeIfOlder(ctx, f.Object, f.Object, max(p.grace, DefaultGrace))
		}
		if err != nil {
			return err
		}
	}
	return p.expireOrigins(ctx, refs)
}

// removeIfOlder deletes o if the newest object of its writer is older than age.
func (p *pruner) removeIfOlder(ctx context.Context, o, newest objstore.Object, age time.Duration) error {
	if old, err := p.older(ctx, newest, age); !old {
		return err
	}
	return p.remove(ctx, o)
}

// pruneIndex deletes the runs that no reference has, and returns the last holdings that it saw.
func (p *pruner) pruneIndex(ctx context.Context) (*holdings, error) {
	for after := ""; ; {
		var blocks []objstore.Object
		err := p.store.List(ctx, p.medium.under(indexPrefix), after, func(o objstore.Object) bool {
			blocks, after = append(blocks, o), o.Name
			return len(blocks) < p.batchPacks
		})
		if err != nil {
			return nil, err
		}
		held, err := p.holdings(ctx, nil)
		if err != nil {
			return nil, err
		}
		var unused []objstore.Object
		for _, o := range blocks {
			if id, ok := p.medium.parseBlock(o.Name); ok && !held.runs[id] && !held.sessions[id.Session] {
				unused = append(unused, o)
			} else if ok {
				p.result.Kept += o.Size
			}
		}
		if err := p.remove(ctx, unused...); err != nil || len(blocks) < p.batchPacks {
			return held, err
		}
	}
}

func (p *pruner) prunePacks(ctx context.Context, b *packBatch, held *holdings) error {
	var unused []objstore.Object
	var untidy []*packUse
	for _, id := range slices.SortedFunc(maps.Keys(b.packs), packID.compare) {
		listed, use := b.packs[id], held.packs[id]
		for _, g := range listed {
			if use == nil && !held.sessions[id.session] {
				unused = append(unused, g.Object)
			} else {
				p.result.Kept += g.Size
			}
		}
		newest := listed[len(listed)-1]
		rewritable := use != nil && !held.sessions[id.session]
		if rewritable && (len(listed) > 1 || mostlyUnused(use, newest)) {
			untidy = append(untidy, use)
			p.progress.add(Progress{Total: newest.Size})
		}
	}
	if err := p.remove(ctx, unused...); err != nil {
		return err
	}
	return inParallel(ctx, p.workers, len(untidy), func(ctx context.Context, w *rewriter, i int) error {
		w.pruner, w.reader.remote, w.reader.medium, w.reader.progress = p, p.Remote, p.medium, p.progress
		listed := b.packs[untidy[i].pack.packID]
		defer p.progress.add(Progress{Done: listed[len(listed)-1].Size})
		return w.tidy(ctx, untidy[i], listed)
	})
}

func (p *pruner) remove(ctx context.Context, objects ...objstore.Object) error {
	return forEach(ctx, smallRequests, objects, func(ctx context.Context, o objstore.Object) error {
		err := p.store.Delete(ctx, o.Name)
		if err == nil {
			p.count(PruneResult{Deleted: 1, Freed: o.Size})
			p.progress.add(Progress{Done: o.Size, Total: o.Size})
		}
		return err
	})
}

func (p *pruner) count(more PruneResult) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.result.Deleted += more.Deleted
	p.result.Rewritten += more.Rewritten
	p.result.Deferred += more.Deferred
	p.result.Freed += more.Freed
	p.result.Kept += more.Kept
}

func (p *pruner) passOver(problem error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.skipped == nil || errors.Is(p.skipped, atoll.ErrBusy) {
		p.skipped = problem
	}
}
