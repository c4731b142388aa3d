package offsite

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// publishPerMedium lengthens the pause between two passes, which limits the load on the catalog.
	publishPerMedium = 5 * time.Millisecond
	// publishTimeout bounds a pass. The next one continues its work.
	publishTimeout = 10 * time.Minute
	// surveyEvery is how often all labels are checked, although nothing seems to have changed.
	surveyEvery = 24 * time.Hour
	// renewEvery is how often leases are renewed.
	renewEvery = remote.LeaseTime / 24
)

// publish runs a publisher for each writable store until ctx ends, so that one that does not
// answer delays no other.
func (r *Runner) publish(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	running := map[catalog.Remote]context.CancelFunc{}
	for {
		changed, st := r.cat.Changed(), r.cat.State()
		for rec, stop := range running {
			if st.Remotes[rec.Name] != rec {
				stop()
				delete(running, rec)
			}
		}
		for _, rec := range st.Remotes {
			if rec.IsStore() && !rec.ReadOnly && running[rec] == nil {
				ctx, stop := context.WithCancel(ctx)
				running[rec] = stop
				wg.Go(func() { r.publishTo(ctx, rec) })
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (r *Runner) publishTo(ctx context.Context, rec catalog.Remote) {
	p := &publisher{cat: r.cat, keys: r.opts.Media.MediumOptions().Keys, remote: rec, leases: map[string]time.Time{}}
	for pause := leadEvery; retry.Sleep(ctx, pause) == nil; {
		if !r.opts.Leads() || r.cat.State().Restored != nil {
			p.surveyed, pause = time.Time{}, leadEvery // Another leader may change the labels.
		} else if err := p.pass(ctx); err != nil && ctx.Err() == nil {
			r.opts.Log.Warn("labels, leases or the cluster's description in a store not updated; retrying", "remote", rec.Name, "err", err)
			pause = min(2*pause, maxPause)
		} else {
			pause = leadEvery + time.Duration(len(p.media))*publishPerMedium
		}
	}
}

// publisher keeps in a store what other clusters need to know of this one: the labels of its
// media, the leases of its restores, and its description. It opens the store only when something is due.
type publisher struct {
	cat      *catalog.Catalog
	keys     *crypt.Keyring
	remote   catalog.Remote
	store    *Store // store is nil until a pass needs it.
	surveyed time.Time
	media    map[atoll.MediumID]published
	leases   map[string]time.Time // leases has the last renewal by job, or zero after the release.
	cluster  described
}

// published is the state of a medium when its label was last checked.
type published struct {
	location Location
	lastCopy string
}

func (p *publisher) pass(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	st := p.cat.State()
	err := errors.Join(p.updateLeases(ctx, st), p.updateLabels(ctx, st), p.updateCluster(ctx, st))
	if p.store != nil {
		p.store.Close()
		p.store = nil
	}
	return err
}

func (p *publisher) open(ctx context.Context) (err error) {
	if p.store == nil {
		p.store, err = Open(ctx, p.remote)
	}
	return err
}

// updateLeases renews the leases of unfinished restores, and releases those of the others.
func (p *publisher) updateLeases(ctx context.Context, st *catalog.State) error {
	unfinished, err := unfinishedRestores(ctx, p.cat, st)
	if err != nil {
		return err
	}
	maps.DeleteFunc(p.leases, func(id string, _ time.Time) bool { return st.RemoteJobs.Get(id) == nil })
	for id, j := range st.RemoteJobs.All() {
		renewed, seen := p.leases[id]
		due, update, next := time.Since(renewed) > renewEvery, (*remote.Remote).Lease, time.Now()
		if unfinished[id] == "" {
			due, update, next = !seen || !renewed.IsZero(), (*remote.Remote).Release, time.Time{}
		}
		if j.Kind != catalog.JobRestore || j.Remote != p.remote.Name || !due {
			continue
		}
		if err := p.open(ctx); err != nil {
			return err
		}
		copies, err := p.store.copiesToLease(ctx, *j)
		if err != nil {
			return err
		}
		for _, copyID := range copies {
			if err := update(p.store.Remote, ctx, copyID, uint64(j.Medium)); err != nil {
				return err
			}
		}
		p.leases[id] = next
	}
	return nil
}

// updateLabels checks the label of each medium that has moved or got a copy. A new copy counts
// because it has the name from when it began.
func (p *publisher) updateLabels(ctx context.Context, st *catalog.State) error {
	if time.Since(p.surveyed) > surveyEvery {
		p.media = map[atoll.MediumID]published{}
		if err := p.check(ctx, st, ""); err != nil {
			return err
		}
		p.surveyed = time.Now()
	}
	ids := slices.Collect(maps.Keys(p.media))
	for key := range st.RemoteCopies.All() {
		if _, known := p.media[key.Medium]; !known && key.Remote == p.remote.Name {
			ids = append(ids, key.Medium)
		}
	}
	for _, j := range st.RemoteJobs.All() { // A medium may have been copied and purged since the last pass.
		if _, known := p.media[j.Medium]; !known && j.Kind == catalog.JobCopy && j.Remote == p.remote.Name {
			ids = append(ids, j.Medium)
		}
	}
	locations, err := locate(ctx, p.cat, ids)
	if err != nil {
		return err
	}
	for id, now := range locations {
		before := p.media[id]
		if before.location.equal(now) && before.lastCopy == p.lastCopy(st, id) {
			continue
		}
		p.media[id] = published{now, p.lastCopy(st, id)} // This stays if the store has no copy of the medium.
		if err := p.check(ctx, st, sourceName(st.Cluster.ID, id)); err != nil {
			p.media[id] = published{}
			return err
		}
	}
	return nil
}

func (p *publisher) lastCopy(st *catalog.State, id atoll.MediumID) string {
	return st.RemoteCopies.Get(catalog.RemoteCopyKey{Medium: id, Remote: p.remote.Name}).Last.ID
}

// check corrects the label of one source, or of all of this cluster's for "".
func (p *publisher) check(ctx context.Context, st *catalog.State, source string) error {
	if err := p.open(ctx); err != nil {
		return err
	}
	list, err := p.store.listWith(ctx, p.store.LastStored, source)
	if err != nil {
		return err
	}
	cluster := st.Cluster.ID.String()
	locations, err := locate(ctx, p.cat, list.idsIn(cluster))
	if err != nil {
		return err
	}
	for _, h := range list.relocate(cluster, locations, p.cat.Clock().Now()) {
		data, err := json.Marshal(h.label)
		if err == nil {
			err = p.store.SetLabel(ctx, h.source, data)
		}
		if err != nil {
			return err
		}
		p.lockWritten(ctx, p.store.LockLabel, h.source)
	}
	for id, l := range locations {
		p.media[id] = published{l, p.lastCopy(st, id)}
	}
	return nil
}
