package offsite

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// A server records deletionBurst events about a remote's retention in a row, and then one in each
	// deletionEvery. More would push all other events out of the catalog.
	deletionBurst = 10
	deletionEvery = 30 * time.Minute
	// maxDeletionNames is how many copies an event names.
	maxDeletionNames = 10
)

// deletionLog sums up the copies that retention has deleted, until an event reports them. The zero value is ready.
type deletionLog struct {
	mu      sync.Mutex
	remotes map[string]*unreported
}

// unreported is what retention has deleted at a remote since the last event.
type unreported struct {
	count  int
	labels []string
	spent  time.Time // The events so far have used up the rate until then.
}

func (d *deletionLog) add(remote string, labels []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.remotes == nil {
		d.remotes = map[string]*unreported{}
	}
	if d.remotes[remote] == nil {
		d.remotes[remote] = &unreported{}
	}
	u := d.remotes[remote]
	u.count += len(labels)
	u.labels = append(u.labels, labels[:min(len(labels), maxDeletionNames-len(u.labels))]...)
}

// take returns the events that the rate allows now, or all.
func (d *deletionLog) take(now time.Time, all bool) (events []catalog.Event) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for remote, u := range d.remotes {
		allowed := all || u.spent.Sub(now) <= (deletionBurst-1)*deletionEvery
		if u.count == 0 || !allowed {
			continue
		}
		text := "retention deleted the copy " + u.labels[0]
		if u.count > 1 {
			text = fmt.Sprintf("retention deleted %d copies: %s", u.count, strings.Join(u.labels, ", "))
		}
		if u.count > len(u.labels) {
			text += fmt.Sprintf(" and %d more", u.count-len(u.labels))
		}
		events = append(events, catalog.Event{Kind: "remote", Object: remote, Text: text})
		*u = unreported{spent: now.Add(max(u.spent.Sub(now), 0) + deletionEvery)}
	}
	return events
}

// announceDeletions records the events of the deletion log until ctx ends, and then the remaining ones.
func (r *Runner) announceDeletions(ctx context.Context) {
	for range retry.Every(ctx, reportEvery) {
		for _, e := range r.deletions.take(time.Now(), false) {
			r.opts.Note(ctx, e)
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	for _, e := range r.deletions.take(time.Now(), true) {
		r.opts.Note(last, e)
	}
}
