package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// levels lists the levels of events in order of severity.
var levels = []string{"info", "warn", "error"}

// eventKinds lists the kinds of events.
var eventKinds = []string{"call", "controller", catalog.FlushEvent, "health", "medium", "move", "node", "remote", "security", "server"}

// eventFilter is what a caller wants to see.
type eventFilter struct {
	kinds  []string
	object string
	level  int
}

func newEventFilter(r *atollv1.ListEventsRequest) (eventFilter, error) {
	f := eventFilter{kinds: r.Kinds, object: r.Object, level: slices.Index(levels, cmp.Or(r.MinLevel, levels[0]))}
	if f.level < 0 {
		return f, fmt.Errorf("level %q: want info, warn or error: %w", r.MinLevel, atoll.ErrInvalid)
	}
	for _, kind := range r.Kinds {
		if !slices.Contains(eventKinds, kind) {
			return f, fmt.Errorf("kind of event %.40q: want one of %s: %w", kind, strings.Join(eventKinds, ", "), atoll.ErrInvalid)
		}
	}
	return f, nil
}

func (f *eventFilter) wants(e catalog.Event) bool {
	wantedKind := len(f.kinds) == 0 || slices.Contains(f.kinds, e.Kind)
	wantedObject := f.object == "" || isAbout(e, f.object)
	return wantedKind && wantedObject && slices.Index(levels, cmp.Or(e.Level, levels[0])) >= f.level
}

// isAbout reports whether an event is about an object, which may be NAME@VERSION. Earlier releases
// recorded that form as the object of a version's event.
func isAbout(e catalog.Event, object string) bool {
	name, _, _ := strings.Cut(e.Object, "@")
	isVersion := e.Version != "" && object == e.Object+"@"+e.Version
	return object == e.Object || object == name || "node "+object == e.Object || object == e.Related || isVersion
}

func (svc *memberService) ListEvents(ctx context.Context, r *atollv1.ListEventsRequest, out atollv1connect.MemberServiceListEventsServerStream) error {
	f, err := newEventFilter(r)
	if err != nil {
		return err
	}
	after := ""
	if r.Since != nil {
		after = catalog.EventID(r.Since.AsTime())
	}
	limit := int(r.Limit)
	if r.Follow { // The answer begins with the first message.
		if err := out.Send(&atollv1.Event{}); err != nil {
			return err
		}
	}
	for {
		list, rev, err := svc.cat.Events(ctx, after)
		if err != nil {
			return err
		}
		if len(list) > 0 {
			after = list[len(list)-1].ID
		}
		list = slices.DeleteFunc(list, func(e catalog.Event) bool { return !f.wants(e) })
		if limit > 0 && len(list) > limit {
			list = list[len(list)-limit:]
		}
		for _, e := range list {
			if err := out.Send(eventMessage(e)); err != nil {
				return err
			}
		}
		if !r.Follow {
			return nil
		}
		limit = 0
		var sent error
		err = svc.cat.FollowEvents(ctx, rev, func(e catalog.Event) error {
			after = max(after, e.ID)
			if f.wants(e) {
				sent = out.Send(eventMessage(e))
			}
			return sent
		})
		if sent != nil || ctx.Err() != nil || errors.Is(err, atoll.ErrClosed) {
			return sent // The client decides when the stream ends.
		}
		select { // The catalog was briefly unreachable.
		case <-time.After(time.Second):
		case <-svc.stopping:
			return fmt.Errorf("this server is stopping: %w", atoll.ErrUnavailable)
		case <-ctx.Done():
			return nil
		}
	}
}

func eventMessage(e catalog.Event) *atollv1.Event {
	return &atollv1.Event{
		Id: e.ID, Time: timestamppb.New(e.Time), Kind: e.Kind, Level: cmp.Or(e.Level, levels[0]), Text: e.Text, Object: e.Object,
		Actor: e.Actor, Address: e.Address, Server: e.Server, MediumKind: string(e.MediumKind), Version: e.Version, Related: e.Related,
	}
}
