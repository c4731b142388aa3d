package health

import (
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/catalog"
)

// lane has the waiting events of one class. Its sources take turns.
type lane struct {
	class    catalog.EventClass
	limit    int // So many events can wait.
	perBatch int // So many go into one write.

	turns   []catalog.EventSource // These sources have events, and the first is next.
	waiting map[catalog.EventSource][]catalog.Event
	length  int
	// dropped has the latest event that did not fit, and the number of those, for each user.
	dropped map[string]*repeatCount
}

// eventQueue holds events until they are recorded. Each class has its own space and its own part of every write.
type eventQueue struct {
	mu    sync.Mutex
	lanes []*lane
	batch []catalog.Event // These have left their lanes, and are not recorded yet.
	// written is closed and replaced when a batch is recorded.
	written chan struct{}
}

func newEventQueue() *eventQueue {
	q := &eventQueue{written: make(chan struct{}), lanes: []*lane{ // The parts of a write add up to less than catalog.MaxEventsAtOnce.
		{class: catalog.AdminEvents, limit: 4096, perBatch: 50},
		{class: catalog.UserEvents, limit: 4096, perBatch: 50},
		{class: catalog.FlushEvents, limit: 4096, perBatch: 5},
		{class: catalog.ClusterEvents, limit: 1024, perBatch: 5},
		{class: catalog.RefusalEvents, limit: 256, perBatch: 5},
	}}
	for _, l := range q.lanes {
		l.waiting, l.dropped = map[catalog.EventSource][]catalog.Event{}, map[string]*repeatCount{}
	}
	return q
}

// add queues events.
func (q *eventQueue) add(events ...catalog.Event) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range events {
		class := e.Classify()
		for _, l := range q.lanes {
			if l.class == class {
				l.add(e)
			}
		}
	}
}

// next returns the events of the next write, oldest first. It returns the same ones until done is called.
func (q *eventQueue) next() []catalog.Event {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.batch) == 0 {
		for _, l := range q.lanes {
			q.batch = append(q.batch, l.take()...)
		}
		slices.SortStableFunc(q.batch, byTime)
	}
	return q.batch
}

// done notes that the events of next are recorded.
func (q *eventQueue) done() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.batch = nil
	close(q.written)
	q.written = make(chan struct{})
}

// nextWrite returns a channel that the next call of done closes.
func (q *eventQueue) nextWrite() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.written
}

// changes returns the events that are not recorded yet, and that say what a client has changed.
func (q *eventQueue) changes() []catalog.Event {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := slices.Clone(q.batch)
	for _, l := range q.lanes {
		for _, source := range l.turns {
			all = append(all, l.waiting[source]...)
		}
	}
	return slices.DeleteFunc(all, func(e catalog.Event) bool { return !isChange(e) })
}

func isChange(e catalog.Event) bool {
	return e.Classify() != catalog.ClusterEvents && e.Classify() != catalog.RefusalEvents
}

// add queues an event. In a full lane, the source with the most events loses its newest.
func (l *lane) add(e catalog.Event) {
	source := e.Source()
	if l.length >= l.limit {
		busiest := source
		for _, s := range l.turns {
			if len(l.waiting[s]) > max(len(l.waiting[busiest]), 1) {
				busiest = s
			}
		}
		if busiest == source {
			l.drop(e)
			return
		}
		list := l.waiting[busiest]
		l.drop(list[len(list)-1])
		l.waiting[busiest], l.length = list[:len(list)-1], l.length-1
	}
	if len(l.waiting[source]) == 0 {
		l.turns = append(l.turns, source)
	}
	l.waiting[source], l.length = append(l.waiting[source], e), l.length+1
}

func (l *lane) drop(e catalog.Event) {
	user := e.Source().Actor
	if l.dropped[user] == nil {
		l.dropped[user] = &repeatCount{}
	}
	l.dropped[user].count++
	l.dropped[user].last = e
}

// take removes the lane's part of a write. Once the lane is empty, events follow that count what was dropped.
func (l *lane) take() (events []catalog.Event) {
	for len(events) < l.perBatch && len(l.turns) > 0 {
		source := l.turns[0]
		list := l.waiting[source]
		events, l.turns, l.length = append(events, list[0]), l.turns[1:], l.length-1
		delete(l.waiting, source)
		if len(list) > 1 {
			l.waiting[source], l.turns = list[1:], append(l.turns, source)
		}
	}
	for user, c := range l.dropped {
		if len(events) == l.perBatch {
			break
		}
		events = append(events, catalog.Event{
			Time: c.last.Time, Kind: "call", Level: "warn", Class: l.class, Text: fmt.Sprintf("%d events were dropped: too many", c.count),
			Actor: user, Address: c.last.Address, Server: c.last.Server,
		})
		delete(l.dropped, user)
	}
	return events
}
