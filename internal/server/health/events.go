package health

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// The server where an event happens records it in the catalog; the leader records those that follow from
// changes of the state. A server makes only a few writes a second, each with several events, and repeats those
// that fail.

const (
	writeBurst = 50 // This many writes can be made in a burst.
	writeEvery = 200 * time.Millisecond
	trimEvery  = 10 * time.Minute
	// trimAfter is the number of its own events after which any server trims, so that a flood cannot fill the catalog.
	trimAfter = 2500
	// drainWait is how long a stopping server waits for its last changes to be recorded.
	drainWait = time.Second
	// recordWait is how long the answer to a change waits for its event.
	recordWait = time.Second
)

// EventLog records this server's events.
type EventLog struct {
	opts    EventOptions
	queue   *eventQueue
	repeats *repeatCounter
	wake    chan struct{}
	// prompt says that Run would write an event immediately. Otherwise no call waits, so the log cannot slow calls to its own rate.
	prompt atomic.Bool

	// Only Run uses these fields.
	untrimmed int
	failing   bool
}

// EventOptions are what an EventLog needs.
type EventOptions struct {
	// Session returns the server's present session, Leads whether it is the elected controller.
	Session func() *catalog.Session
	Leads   func() bool
	Host    string // Host is the server's name; it defaults to the one in its session.
	Offline bool   // Offline drops all events.
	Log     *slog.Logger
}

// NewEventLog returns a log that queues events until it is run.
func NewEventLog(o EventOptions) *EventLog {
	return &EventLog{opts: o, queue: newEventQueue(), repeats: newRepeatCounter(), wake: make(chan struct{}, 1)}
}

// Note queues an event for recording, with the client of ctx. Refusals are counted as by Count. For a client's change it
// waits, up to recordWait, until the event is in the catalog or else in the server's log, so that a crash after the answer cannot hide it.
func (l *EventLog) Note(ctx context.Context, e catalog.Event) {
	switch {
	case l.opts.Offline:
	case e.Class == catalog.RefusalEvents:
		l.Count(ctx, e)
	default:
		e = l.complete(ctx, e)
		l.queue.add(e)
		l.signal()
		if isChange(e) && !l.awaitRecord(e) {
			l.logEvent(slog.LevelInfo, "event queued", e)
		}
	}
}

// awaitRecord reports whether an event has left the queue soon.
func (l *EventLog) awaitRecord(e catalog.Event) bool {
	limit := time.NewTimer(recordWait)
	defer limit.Stop()
	for l.prompt.Load() {
		written := l.queue.nextWrite()
		if !slices.Contains(l.queue.changes(), e) {
			return true
		}
		select {
		case <-written:
		case <-limit.C:
			l.prompt.Store(false)
		}
	}
	return false
}

func (l *EventLog) logEvent(level slog.Level, message string, e catalog.Event) {
	l.opts.Log.Log(context.Background(), level, message, "event", e.Text, "object", e.Object, "user", e.Actor, "peer", e.Address)
}

// Count is Note for an event that a client may cause all day. Its repetitions become one event a minute.
func (l *EventLog) Count(ctx context.Context, e catalog.Event) {
	if !l.opts.Offline && l.repeats.add(l.complete(ctx, e)) {
		l.signal()
	}
}

// NoteFlush counts that a client has emptied a database.
func (l *EventLog) NoteFlush(by api.Origin, database string) {
	l.Count(api.WithOrigin(context.Background(), by), catalog.Event{Kind: catalog.FlushEvent, Text: "flushed", Object: database, MediumKind: catalog.KindDB})
}

// complete adds when and where an event has happened, who has caused it, and its class.
func (l *EventLog) complete(ctx context.Context, e catalog.Event) catalog.Event {
	origin := api.OriginOf(ctx)
	if who := api.CallerOf(ctx); origin.User == "" && who.Member == "" {
		origin.User, origin.Admin = who.Name, who.Root
	}
	e.Time, e.Actor, e.Address, e.Server = time.Now().UTC(), cmp.Or(e.Actor, origin.User), origin.Address, l.host()
	switch {
	case e.Class != "":
	case e.Kind == catalog.FlushEvent:
		e.Class = catalog.FlushEvents
	case origin.Admin || origin.User == catalog.Root:
		e.Class = catalog.AdminEvents
	case e.Actor != "" || e.Address != "":
		e.Class = catalog.UserEvents
	default:
		e.Class = catalog.ClusterEvents
	}
	e.Clip()
	return e
}

func (l *EventLog) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Run writes queued events to the catalog. On the leader it also records changes of the state.
func (l *EventLog) Run(ctx context.Context, cat *catalog.Catalog) {
	tokens, refill := writeBurst, time.NewTicker(writeEvery)
	defer refill.Stop()
	trim := time.NewTicker(trimEvery)
	defer trim.Stop()
	defer l.prompt.Store(false)
	var seen *catalog.State
	for {
		l.prompt.Store(tokens > 1 && !l.failing) // The last token is for a call that has not seen this yet.
		changed := cat.Changed()
		seen = l.noteState(ctx, seen, cat.State())
		wake := l.wake
		if tokens == 0 || l.failing {
			wake = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			continue
		case <-trim.C:
			if l.opts.Leads() {
				l.trim(ctx, cat)
			}
			continue
		case <-wake:
		case <-refill.C:
			tokens = min(tokens+1, writeBurst)
		}
		if l.write(ctx, cat) {
			tokens--
			l.signal() // More may be waiting.
		}
	}
}

// noteState records how the state differs from the one seen before, if this server leads. It returns the next such state.
func (l *EventLog) noteState(ctx context.Context, seen, st *catalog.State) *catalog.State {
	if leader := st.Leaders[member.ControllerRole]; seen == nil || !l.opts.Leads() {
		// What changes while nobody leads, such as the loss of the leader's own nodes, is left for the
		// next leader to record.
		if !leader.IsZero() && (seen == nil || leader != l.opts.Session().ID()) {
			return st
		}
	} else if !st.SameExceptCopies(seen) {
		for _, e := range controller.Events(seen, st) {
			l.Note(ctx, e)
		}
		return st
	}
	return seen
}

// write tries to record the next events, and reports whether there were any.
func (l *EventLog) write(ctx context.Context, cat *catalog.Catalog) bool {
	l.queue.add(l.repeats.take(time.Now(), false)...)
	events := l.queue.next()
	if len(events) == 0 {
		return false
	}
	err := cat.Note(ctx, events...)
	if err != nil && !l.failing && ctx.Err() == nil {
		l.opts.Log.Warn("events not recorded; retrying", "err", err)
	}
	if l.failing = err != nil; l.failing {
		return true
	}
	l.queue.done()
	if l.untrimmed += len(events); l.untrimmed >= trimAfter {
		l.trim(ctx, cat)
	}
	return true
}

func (l *EventLog) trim(ctx context.Context, cat *catalog.Catalog) {
	l.untrimmed = 0
	if _, err := cat.TrimEvents(ctx, catalog.KeepEvents); err != nil && ctx.Err() == nil {
		l.opts.Log.Warn("old events not deleted", "err", err)
	}
}

// Drain lets Run record what clients have changed, before the server stops. What it cannot record goes to the server's log.
func (l *EventLog) Drain() error {
	l.queue.add(l.repeats.take(time.Now(), true)...)
	l.signal()
	ctx, cancel := context.WithTimeout(context.Background(), drainWait)
	defer cancel()
	left := l.queue.changes()
	for len(left) > 0 && retry.Sleep(ctx, 10*time.Millisecond) == nil {
		left = l.queue.changes()
	}
	for _, e := range left {
		l.logEvent(slog.LevelWarn, "event not recorded", e)
	}
	return nil
}

func (l *EventLog) host() string {
	if l.opts.Host != "" {
		return l.opts.Host
	}
	return l.opts.Session().Process().Host
}
