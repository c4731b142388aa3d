package health

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// A test suite may flush a database thousands of times a second. So flushes bypass the queue of events: the first is
// recorded immediately, and its repetitions are counted.

const (
	// flushWindow is the least time between two events of one user, client host and database.
	flushWindow = time.Minute
	// maxUserFlushes is how many pairs of host and database are counted separately for a user.
	maxUserFlushes = 32
)

// flushKey has only the user for the flushes beyond maxUserFlushes.
type flushKey struct{ user, host, database string }

type flushCount struct {
	flushKey
	count   int       // So many flushes have no event yet.
	last    time.Time // The latest flush has this time and address.
	address string
	due     time.Time
}

// flushCounter holds the flushes of the last window.
type flushCounter struct {
	wake chan struct{}

	mu      sync.Mutex
	counts  map[flushKey]*flushCount
	perUser map[string]int
}

func newFlushCounter() *flushCounter {
	return &flushCounter{wake: make(chan struct{}, 1), counts: map[flushKey]*flushCount{}, perUser: map[string]int{}}
}

// NoteFlush records that a client has emptied a database. It does not wait.
func (l *EventLog) NoteFlush(by api.Origin, database string) {
	if !l.opts.Offline {
		l.flushes.add(by, database, time.Now())
	}
}

func (f *flushCounter) add(by api.Origin, database string, now time.Time) {
	host, _, _ := net.SplitHostPort(by.Address) // Other addresses share the empty host.
	key := flushKey{by.User, host, database}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.counts[key] == nil && f.perUser[by.User] >= maxUserFlushes {
		key = flushKey{user: by.User}
	}
	c := f.counts[key]
	if c == nil {
		c = &flushCount{flushKey: key}
		f.counts[key] = c
		f.perUser[by.User]++
		select {
		case f.wake <- struct{}{}:
		default:
		}
	}
	c.count, c.last, c.address = c.count+1, now, by.Address
}

// take returns the counts that are due, and whether more may become so without a further flush.
func (f *flushCounter) take(now time.Time) (due []flushCount, more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for key, c := range f.counts {
		switch {
		case now.Before(c.due):
		case c.count > 0:
			due = append(due, *c)
			c.count, c.due = 0, now.Add(flushWindow)
		default:
			delete(f.counts, key)
			f.perUser[key.user]--
			if f.perUser[key.user] == 0 {
				delete(f.perUser, key.user)
			}
		}
	}
	return due, len(f.counts) > 0
}

func (c flushCount) event() catalog.Event {
	e := catalog.Event{
		Time: c.last.UTC(), Kind: catalog.FlushEvent, Text: "flushed", Object: c.database, MediumKind: catalog.KindDB, Actor: c.user, Address: c.address,
	}
	if c.database == "" {
		e.Text, e.MediumKind = "further databases flushed", ""
	}
	if c.count > 1 {
		e.Text += fmt.Sprintf(" %d times", c.count)
	}
	return e
}

// recordFlushes writes the events of flushes until ctx ends.
func (l *EventLog) recordFlushes(ctx context.Context, cat *catalog.Catalog) {
	for {
		due, more := l.flushes.take(time.Now())
		slices.SortFunc(due, func(a, b flushCount) int { return a.last.Compare(b.last) })
		for _, c := range due {
			e := c.event()
			e.Server = l.host()
			l.record(ctx, cat, e)
			if retry.Sleep(ctx, eventEvery) != nil {
				return
			}
		}
		var again <-chan time.Time
		if more {
			again = time.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return
		case <-l.flushes.wake:
		case <-again:
		}
	}
}
