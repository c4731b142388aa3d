package catalog

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Event is something that happened in the cluster and that a person may want to
// know later.
type Event struct {
	ID     string    `json:"-"` // in the order of time
	Time   time.Time `json:"time"`
	Kind   string    `json:"kind"`             // node, move, medium, controller, security, call
	Level  string    `json:"level,omitempty"`  // empty: info; warn, error
	Text   string    `json:"text"`             // what
	Object string    `json:"object,omitempty"` // to what
	Actor  string    `json:"actor,omitempty"`  // by whom, if somebody did it
	Server string    `json:"server,omitempty"` // host that noted it

	MediumKind MediumKind `json:"medium_kind,omitempty"` // of the object, if that is a medium
	Version    string     `json:"version,omitempty"`     // of that medium
	Related    string     `json:"related,omitempty"`     // a second medium's name

	Address string `json:"address,omitempty"` // The client's request came from here.

	Class EventClass `json:"class,omitempty"` // Releases up to 0.4.0 did not write it.
	Topic string     `json:"topic,omitempty"` // The events of one API method share it. Those releases lack it too.
}

const (
	// KeepEvents is how many events of each class the cluster remembers, other than flushes and refusals.
	KeepEvents = 5000
	// FlushEvent is the kind of a database's flush. Applications flush all day, so these events have a limit of their own.
	FlushEvent = "flush"
	// MaxEventsAtOnce is how many events one call of Note takes. It is below etcd's limit for a transaction.
	MaxEventsAtOnce = 120
	// maxEventText bounds what is kept of each text of an event.
	maxEventText = 500
	trimAtOnce   = 100
)

// Clip shortens the event's texts to what is kept of them.
func (e *Event) Clip() {
	for _, s := range []*string{&e.Text, &e.Object, &e.Actor, &e.Server, &e.Version, &e.Related, &e.Address} {
		if len(*s) > maxEventText {
			*s = strings.ToValidUTF8((*s)[:maxEventText-len("…")], "") + "…"
		}
	}
}

// Note records 1 to MaxEventsAtOnce events, all or none.
func (c *EventLog) Note(ctx context.Context, events ...Event) error {
	if len(events) == 0 || len(events) > MaxEventsAtOnce {
		return fmt.Errorf("record %d events at once: %w", len(events), atoll.ErrInvalid)
	}
	ctx, done := bound(ctx)
	defer done()
	w := c.mark()
	var puts []Op
	for i, e := range events {
		if e.Time.IsZero() {
			e.Time = c.now()
		}
		e.Clip()
		puts = append(puts, Op{Key: fmt.Sprintf("%s%s%s%02x", eventPrefix, EventID(e.Time), w[2:], i), Value: encode(w, e)})
	}
	_, _, err := c.commit(ctx, w, Txn{If: []Cmp{{Key: puts[0].Key}}, Then: puts, Read: []string{puts[0].Key}})
	return wrapf(err, "record events")
}

// EventID returns what the IDs of events since t are not less than.
func EventID(t time.Time) string {
	if t.IsZero() || t.UnixNano() < 0 {
		return strings.Repeat("0", 16)
	}
	return fmt.Sprintf("%016x", uint64(t.UnixNano()))
}

// Events returns all events with IDs above after, oldest first, and the revision of
// the store that shows them.
func (c *EventLog) Events(ctx context.Context, after string) ([]Event, int64, error) {
	ctx, done := bound(ctx)
	defer done()
	kvs, rev, err := c.scan(ctx, eventPrefix, eventPrefix+after, 0)
	if err != nil {
		return nil, 0, fmt.Errorf("list events: %w", err)
	}
	out := make([]Event, 0, len(kvs))
	for _, kv := range kvs {
		e, err := decodeEvent(kv)
		if err != nil {
			return nil, 0, fmt.Errorf("list events: %w", err)
		}
		out = append(out, e)
	}
	return out, rev, nil
}

// FollowEvents calls fn for each event after revision rev until ctx ends, the store
// cannot be heard, or fn fails, and returns why. The caller looks at Events again
// and goes on from there.
func (c *EventLog) FollowEvents(ctx context.Context, rev int64, fn func(Event) error) error {
	ctx, stop := context.WithCancel(ctx)
	batches := c.kv.Watch(ctx, eventPrefix, rev+1)
	defer func() {
		stop()
		for range batches { // until its goroutine has ended
		}
	}()
	for b := range batches {
		if b.Err != nil {
			return b.Err
		}
		for _, ev := range b.Events {
			if ev.Deleted {
				continue
			}
			e, err := decodeEvent(ev.KeyValue)
			if err == nil {
				err = fn(e)
			}
			if err != nil {
				return err
			}
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return fmt.Errorf("follow events: %w", atoll.ErrClosed)
}

// TrimEvents forgets what exceeds keep events in a class, or the limit of flushes and of refusals. It returns how many went.
func (c *EventLog) TrimEvents(ctx context.Context, keep int) (int, error) {
	ctx, done := bound(ctx)
	defer done()
	kvs, _, err := c.scan(ctx, eventPrefix, "", 0)
	if err != nil {
		return 0, fmt.Errorf("trim events: %w", err)
	}
	events := make([]Event, len(kvs))
	for i, kv := range kvs {
		events[i], _ = decodeEvent(kv) // A damaged one counts as the cluster's.
	}
	old := surplusEvents(events, keep)
	for gone := 0; gone < len(old); {
		part := old[gone:min(gone+trimAtOnce, len(old))]
		t := Txn{Read: []string{kvs[part[0]].Key}}
		for _, i := range part {
			t.Then = append(t.Then, Op{Key: kvs[i].Key, Delete: true})
		}
		if _, _, err := c.commit(ctx, "", t); err != nil {
			return gone, fmt.Errorf("trim events: %w", err)
		}
		gone += len(part)
	}
	return len(old), nil
}

func decodeEvent(kv KeyValue) (Event, error) {
	var e Event
	err := decode(kv, &e)
	e.ID = strings.TrimPrefix(kv.Key, eventPrefix)
	if _, perr := strconv.ParseUint(e.ID[:min(16, len(e.ID))], 16, 64); err == nil && perr != nil {
		err = fmt.Errorf("parse key %q: %w", kv.Key, atoll.ErrCorrupt)
	}
	return e, err
}

// CallEvent is the event of a call about a medium.
func CallEvent(name string, kind MediumKind, format string, args ...any) Event {
	return Event{Kind: "call", Text: fmt.Sprintf(format, args...), Object: name, MediumKind: kind}
}
