package health

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// A test suite may flush a database thousands of times a second, and anyone can be refused as often. Of such events
// the first is recorded immediately, and its repetitions are counted.

const (
	// repeatWindow is the least time between two equal events.
	repeatWindow = time.Minute
	// maxUserRepeats is how many different events of a class are counted separately for a user. Clients without a
	// login count as one user.
	maxUserRepeats = 32
)

// repeater is a user who causes events of a class.
type repeater struct {
	class catalog.EventClass
	user  string
}

// repeatKey has what equal events have in common. Beyond maxUserRepeats, that is only the repeater.
type repeatKey struct {
	repeater
	host, object, text string
}

type repeatCount struct {
	count int           // So many occurrences have no event yet.
	last  catalog.Event // This is the latest of them.
	due   time.Time
}

// repeatCounter holds the counted events of the last window.
type repeatCounter struct {
	mu      sync.Mutex
	counts  map[repeatKey]*repeatCount
	perUser map[repeater]int
}

func newRepeatCounter() *repeatCounter {
	return &repeatCounter{counts: map[repeatKey]*repeatCount{}, perUser: map[repeater]int{}}
}

// add counts an event, and reports whether it is the first of its kind.
func (r *repeatCounter) add(e catalog.Event) (first bool) {
	host, _, _ := net.SplitHostPort(e.Address) // Other addresses share the empty host.
	by := repeater{e.Classify(), e.Source().Actor}
	key := repeatKey{by, host, e.Object, e.Text}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts[key] == nil && r.perUser[by] >= maxUserRepeats {
		key, e = repeatKey{repeater: by}, withoutDetails(e)
	}
	c := r.counts[key]
	if first = c == nil; first {
		c = &repeatCount{}
		r.counts[key] = c
		r.perUser[by]++
	}
	c.count, c.last = c.count+1, e
	return first
}

// withoutDetails returns an event that stands for several different ones.
func withoutDetails(e catalog.Event) catalog.Event {
	e.Text, e.Object, e.MediumKind, e.Version, e.Related = "further changes made", "", "", "", ""
	switch e.Classify() {
	case catalog.FlushEvents:
		e.Text = "further databases flushed"
	case catalog.RefusalEvents:
		e.Text = "further calls refused"
	}
	return e
}

// take returns an event for each count that is due, or for all, oldest first.
func (r *repeatCounter) take(now time.Time, all bool) (due []catalog.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, c := range r.counts {
		switch {
		case now.Before(c.due) && !all:
		case c.count > 0:
			due = append(due, c.event())
			c.count, c.due = 0, now.Add(repeatWindow)
		default:
			delete(r.counts, key)
			r.perUser[key.repeater]--
			if r.perUser[key.repeater] == 0 {
				delete(r.perUser, key.repeater)
			}
		}
	}
	slices.SortFunc(due, byTime)
	return due
}

func (c *repeatCount) event() catalog.Event {
	e := c.last
	switch {
	case c.count > 1 && e.Classify() == catalog.FlushEvents:
		e.Text += fmt.Sprintf(" %d times", c.count)
	case c.count > 1:
		e.Text += fmt.Sprintf(" (%d times)", c.count)
	}
	return e
}

func byTime(a, b catalog.Event) int { return a.Time.Compare(b.Time) }
