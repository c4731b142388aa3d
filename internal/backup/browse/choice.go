package browse

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/ingest"
)

// A choice lists the whole store, so it is reused for choiceTime.
const choiceTime = 30 * time.Second

// choice is the copy that a name stood for.
type choice struct {
	offsite.Copy
	expires time.Time
	copied  time.Time // copied is what lastCopied returned before the listing.
}

func (c choice) current(st *catalog.State, remote string) bool {
	return time.Now().Before(c.expires) && !lastCopied(st, remote).After(c.copied)
}

// lastCopied returns when this cluster last ended a copy to a remote.
func lastCopied(st *catalog.State, remote string) (last time.Time) {
	for _, j := range st.RemoteJobs.All() {
		if j.Kind == catalog.JobCopy && j.Remote == remote && j.Ended.After(last) {
			last = j.Ended
		}
	}
	return last
}

// choose finds the copy that a name stands for.
func (b *Browser) choose(ctx context.Context, remote catalog.Remote, name atoll.CopyName) (choice, error) {
	cat := b.opts.Catalog
	copied := lastCopied(cat.State(), remote.Name)
	store, err := offsite.OpenCounted(ctx, remote, b.read.Add)
	if err != nil {
		return choice{}, err
	}
	defer store.Close()
	chooser := offsite.Chooser{Now: time.Now()}
	if chooser.Listing, err = store.ListingFor(ctx, cat); err != nil {
		return choice{}, err
	}
	if here, err := cat.MediumByName(ctx, name.Medium); err == nil {
		chooser.Origins = map[string]string{name.Medium: here.RestoredFrom}
	} else if !errors.Is(err, atoll.ErrNotExist) {
		return choice{}, err
	}
	spec := name.Medium
	if name.Version != "last" {
		spec += "@" + name.Version
	}
	c, err := chooser.ToRead(spec)
	if err == nil {
		err = ingest.CheckLayout(cat, c.Meta.Layout)
	}
	if err != nil {
		return choice{}, err
	}
	return choice{Copy: c, expires: time.Now().Add(choiceTime), copied: copied}, nil
}
