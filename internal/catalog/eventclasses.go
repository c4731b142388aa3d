package catalog

import (
	"cmp"
	"slices"
	"strings"
)

// EventClass says with which others an event competes for space, at the server that records it and in the catalog.
// No class displaces another.
type EventClass string

// These are the classes of events.
const (
	AdminEvents   EventClass = "admin"   // An administrator has changed something.
	UserEvents    EventClass = "user"    // Another user has.
	FlushEvents   EventClass = "flush"   // A client has emptied a database.
	ClusterEvents EventClass = "cluster" // Nobody has asked for what happened.
	RefusalEvents EventClass = "refusal" // A client was refused. Anyone can cause these.
)

// keepCounted is how many flushes the cluster remembers, and how many refusals.
const keepCounted = 1000

// Classify returns an event's class. Releases up to 0.4.0 store none, and do not say who is an administrator.
func (e *Event) Classify() EventClass {
	refusal := strings.Contains(e.Text, " refused: ") || strings.HasPrefix(e.Text, "server not admitted: ")
	switch {
	case e.Class != "":
		return e.Class
	case e.Kind == FlushEvent:
		return FlushEvents
	case e.Kind == "security" && e.Level == "warn" && refusal:
		return RefusalEvents
	case e.Actor == Root:
		return AdminEvents
	case e.Actor != "":
		return UserEvents
	}
	return ClusterEvents
}

// EventSource is the cause of similar events. When a class is full, its busiest source loses events first, so
// a flood displaces only itself.
type EventSource struct{ Actor, Topic string }

// Source returns the event's source within its class.
func (e *Event) Source() EventSource {
	switch e.Classify() {
	case ClusterEvents:
		return EventSource{Topic: e.Kind}
	case FlushEvents:
		return EventSource{e.Actor, e.Object}
	case RefusalEvents:
		if e.Actor == e.Address { // An unknown caller is named by its address, which changes with each connection.
			return EventSource{}
		}
		return EventSource{Actor: e.Actor}
	}
	if e.Topic != "" {
		return EventSource{e.Actor, e.Topic}
	}
	// Later words may be names, of which a client could make any number of sources.
	words := strings.SplitN(e.Text, " ", 3)
	return EventSource{e.Actor, strings.Join(words[:min(len(words), 2)], " ")}
}

// surplusEvents returns the indexes of the events that exceed the limit of their class, in ascending order. The
// events are ordered by time.
func surplusEvents(events []Event, keep int) (surplus []int) {
	type group struct {
		class  EventClass
		source EventSource
	}
	// rank counts the newer events of the same class and source.
	type ranked struct{ index, rank int }
	seen, byClass := map[group]int{}, map[EventClass][]ranked{}
	for i := len(events) - 1; i >= 0; i-- {
		g := group{events[i].Classify(), events[i].Source()}
		byClass[g.class] = append(byClass[g.class], ranked{i, seen[g]})
		seen[g]++
	}
	for class, list := range byClass {
		limit := keep
		if class == FlushEvents || class == RefusalEvents {
			limit = keepCounted
		}
		slices.SortStableFunc(list, func(a, b ranked) int { return cmp.Compare(a.rank, b.rank) })
		for _, r := range list[min(limit, len(list)):] {
			surplus = append(surplus, r.index)
		}
	}
	slices.Sort(surplus)
	return surplus
}
