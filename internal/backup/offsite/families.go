package offsite

import (
	"context"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/catalog"
)

// Families links the restores of one command, so that clones become clones again. The jobs of
// relatives are paused until Link; if it never comes, they restore their media in full.
type Families struct {
	store     *Store
	cat       *catalog.Catalog
	shared    map[string]bool       // The key is a remote.FamilyKey.
	started   map[string][]relative // The key is a remote.MediumKey.
	resumable map[string]bool       // resumable has the keys of the temporary parents whose restores have failed.
}

// relative is a paused restore.
type relative struct {
	job  catalog.RemoteJob
	copy Copy
}

// NewFamilies finds the relatives among the copies that are to be restored.
func NewFamilies(store *Store, cat *catalog.Catalog, copies []Copy) *Families {
	f := &Families{store: store, cat: cat, shared: map[string]bool{}, started: map[string][]relative{}, resumable: map[string]bool{}}
	sizes := map[string]int{}
	for _, j := range cat.State().RemoteJobs.All() {
		if j.Temporary && resumable(*j) {
			f.resumable[remote.MediumKey(j.CopyID)] = true
			sizes[remote.FamilyKey(j.CopyID)]++
		}
	}
	for _, c := range copies {
		sizes[remote.FamilyKey(c.ID)]++
	}
	for _, c := range copies {
		family := remote.FamilyKey(c.ID)
		if c.Origin != "" && sizes[family] > 1 {
			f.shared[family] = true
		}
	}
	return f
}

// Prepare completes the job that is to restore a copy.
func (f *Families) Prepare(j *catalog.RemoteJob, c Copy) {
	if f.shared[remote.FamilyKey(c.ID)] && !j.AllowHoles {
		j.Shared, j.Temporary, j.NotBefore = true, c.Hidden, time.Now().UTC().Add(maxPause-maxClockSkew)
	}
}

// Add notes a job that was started or resumed.
func (f *Families) Add(j catalog.RemoteJob, c Copy) {
	if j.Shared {
		key := remote.MediumKey(c.ID)
		f.started[key] = append(f.started[key], relative{j, c})
	}
}

// Link makes each clone wait for its parent, and lets the jobs run. For a parent that is not being
// restored, it calls start, which uses Prepare and Add unless it fails.
func (f *Families) Link(ctx context.Context, start func(Copy)) error {
	// The key of a parent sorts before those of its clones, so a job is released only when all its clones are known.
	waiting := map[string][]relative{}
	for len(f.started)+len(waiting) > 0 {
		key := f.lastMedium(waiting)
		if err := f.startParent(ctx, key, waiting[key], start); err != nil {
			return err
		}
		var parent string
		own := f.started[key]
		if len(own) > 0 {
			parent = own[0].job.ID
		}
		for _, clone := range waiting[key] {
			if err := f.release(ctx, clone, parent); err != nil {
				return err
			}
		}
		delete(waiting, key)
		delete(f.started, key)
		for _, r := range own {
			rec, err := f.cat.Medium(ctx, r.job.Medium)
			above, empty := remote.MediumKey(r.copy.Origin), err == nil && rec.Parent == nil && r.job.Position == ""
			if empty && above != "" && above < key {
				waiting[above] = append(waiting[above], r)
			} else if err := f.release(ctx, r, ""); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *Families) lastMedium(waiting map[string][]relative) (last string) {
	for key := range waiting {
		last = max(last, key)
	}
	for key := range f.started {
		last = max(last, key)
	}
	return last
}

// startParent starts a temporary medium for clones whose parent is not being restored, if that can save space.
func (f *Families) startParent(ctx context.Context, key string, clones []relative, start func(Copy)) error {
	if len(f.started[key]) > 0 || !f.shared[remote.FamilyKey(key)] {
		return nil
	}
	var ids []string
	for _, r := range clones {
		ids = append(ids, r.copy.Origin)
	}
	origins, err := f.store.intactCopies(ctx, ids)
	if err != nil || len(origins) == 0 {
		return err
	}
	newest := origins[len(origins)-1]
	if len(clones) > 1 || newest.Origin != "" || f.resumable[key] {
		_, id, _ := strings.Cut(newest.Medium, "/")
		newest.Location = Location{Name: "parent-" + id, Owner: catalog.Root}
		start(newest)
	}
	return nil
}

func (f *Families) release(ctx context.Context, r relative, parent string) error {
	_, err := f.cat.UpdateRemoteJob(ctx, r.job.ID, func(j *catalog.RemoteJob) error {
		j.Parent, j.Origin, j.NotBefore = parent, r.copy.Origin, time.Time{}
		return nil
	})
	return err
}
