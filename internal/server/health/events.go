package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// The server where an event happens records it in the catalog; the leader records those that follow from
// changes of the state. The log is not complete: a server records only a few events a second, and reports how
// many it dropped.

const (
	eventQueue = 256
	eventBurst = 50 // This many events can be recorded in a burst.
	eventEvery = 200 * time.Millisecond
	trimEvery  = 10 * time.Minute
)

// EventLog records this server's events asynchronously.
type EventLog struct {
	opts  EventOptions
	queue chan catalog.Event
	lost  atomic.Int64

	flushes *flushCounter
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
	return &EventLog{opts: o, queue: make(chan catalog.Event, eventQueue), flushes: newFlushCounter()}
}

// Note queues an event for recording. It drops the event if the queue is full.
func (l *EventLog) Note(ctx context.Context, e catalog.Event) {
	if l.opts.Offline {
		return
	}
	e.Time = time.Now().UTC()
	if who := api.CallerOf(ctx); e.Actor == "" && who.Member == "" {
		e.Actor = who.Name
	}
	origin := api.OriginOf(ctx)
	e.Actor, e.Address, e.Server = cmp.Or(e.Actor, origin.User), origin.Address, l.host()
	select {
	case l.queue <- e:
	default:
		l.lost.Add(1)
	}
}

// Run writes queued events to the catalog. On the leader it also records changes of the state.
func (l *EventLog) Run(ctx context.Context, cat *catalog.Catalog) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { l.recordFlushes(ctx, cat) })
	tokens, refill := eventBurst, time.NewTicker(eventEvery)
	defer refill.Stop()
	trim := time.NewTicker(trimEvery)
	defer trim.Stop()
	var seen *catalog.State
	for {
		queue := l.queue
		if tokens == 0 {
			queue = nil
		}
		changed := cat.Changed()
		st := cat.State()
		if leader := st.Leaders[member.ControllerRole]; seen == nil || !l.opts.Leads() {
			// What changes while nobody leads, such as the loss of the leader's own nodes, is left for the
			// next leader to record.
			if !leader.IsZero() && (seen == nil || leader != l.opts.Session().ID()) {
				seen = st
			}
		} else if !st.SameExceptCopies(seen) {
			for _, e := range controller.Events(seen, st) {
				l.Note(ctx, e)
			}
			seen = st
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case e := <-queue:
			tokens--
			l.record(ctx, cat, e)
		case <-refill.C:
			tokens = min(tokens+1, eventBurst)
			if tokens == eventBurst {
				if n := l.lost.Swap(0); n > 0 {
					l.Note(ctx, catalog.Event{Kind: "call", Level: "warn", Text: fmt.Sprintf("%d events were dropped: too many", n)})
				}
			}
		case <-trim.C:
			if l.opts.Leads() {
				if _, err := cat.TrimEvents(ctx, catalog.KeepEvents); err != nil && ctx.Err() == nil {
					l.opts.Log.Warn("old events not deleted", "err", err)
				}
			}
		}
	}
}

func (l *EventLog) host() string {
	if l.opts.Host != "" {
		return l.opts.Host
	}
	return l.opts.Session().Process().Host
}

func (l *EventLog) record(ctx context.Context, cat *catalog.Catalog, e catalog.Event) {
	if err := cat.Note(ctx, e); err != nil && ctx.Err() == nil {
		l.opts.Log.Warn("event not recorded", "event", e.Text, "object", e.Object, "user", e.Actor, "peer", e.Address, "err", err)
	}
}
