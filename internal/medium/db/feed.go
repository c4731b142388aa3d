package db

import (
	"slices"
	"sync"
)

// Event is a change of a key, as Redis's keyspace events name it.
type Event struct {
	Class byte   // $ string, l list, s set, h hash, z sorted set, t stream, g any kind, x expired, n new
	Name  string // "set", "lpush", "expired" …
	Key   string
}

// feedLimit is how many events a feed keeps for a reader that does not come.
const feedLimit = 1 << 16

// Feed collects the events of a database for one reader.
type Feed struct {
	// C has a token when there is something to take.
	C chan struct{}

	db *DB
	mu struct {
		sync.Mutex
		list []Event
		lost bool
	}
}

// Listen begins a feed in this turn.
func (tx *Tx) Listen() *Feed {
	f := &Feed{C: make(chan struct{}, 1), db: tx.db}
	tx.db.feeds = append(tx.db.feeds, f)
	return f
}

// Close ends the feed.
func (f *Feed) Close() {
	f.db.turn.Lock()
	defer f.db.turn.Unlock()
	f.db.feeds = slices.DeleteFunc(f.db.feeds, func(g *Feed) bool { return f == g })
}

// Take returns the events since the last call, in order; lost says that there were
// more than it keeps, and the last are missing.
func (f *Feed) Take() (list []Event, lost bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	list, lost = f.mu.list, f.mu.lost
	f.mu.list, f.mu.lost = nil, false
	return list, lost
}

// event tells the feeds of a change.
func (tx *Tx) event(class byte, name string, r *rec) {
	if len(tx.db.feeds) == 0 || tx.txn != nil {
		return
	}
	e := Event{Class: class, Name: name, Key: r.key[2:]}
	if e == tx.told { // a command with many elements is one event
		return
	}
	tx.told = e
	if !tx.tentative {
		tx.db.publish(e)
	} else if len(tx.withheld) <= feedLimit { // one more than fits tells the feeds of the loss
		tx.withheld = append(tx.withheld, e)
	}
}

// publish gives events to all feeds.
func (db *DB) publish(events ...Event) {
	if len(events) == 0 {
		return
	}
	for _, f := range db.feeds {
		f.mu.Lock()
		n := min(len(events), feedLimit-len(f.mu.list))
		f.mu.list = append(f.mu.list, events[:n]...)
		f.mu.lost = f.mu.lost || n < len(events)
		f.mu.Unlock()
		f.wake()
	}
}

func (f *Feed) wake() {
	select {
	case f.C <- struct{}{}:
	default:
	}
}

// missed tells the feeds that more has happened than they are told one by one.
func (db *DB) missed() {
	for _, f := range db.feeds {
		f.mu.Lock()
		f.mu.lost = true
		f.mu.Unlock()
		f.wake()
	}
}

// Forget ends a feed in this turn.
func (tx *Tx) Forget(f *Feed) {
	tx.db.feeds = slices.DeleteFunc(tx.db.feeds, func(g *Feed) bool { return f == g })
}
