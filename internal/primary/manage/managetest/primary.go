// Package managetest adds to exporttest's primary what package manage and the API's services need. There is no server,
// transport or other process, so every call runs here.
package managetest

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export/exporttest"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Primary is a test with a primary on the host "primary", and the nodes 1 to 3 on "host1" to "host3".
type Primary struct {
	*exporttest.Primary
	Options manage.Options

	mu     sync.Mutex
	events []catalog.Event
}

// Run calls test with a new primary, in virtual time.
func Run(t *testing.T, test func(context.Context, *Primary)) {
	exporttest.Run(t, func(ctx context.Context, base *exporttest.Primary) {
		p, log := &Primary{Primary: base}, slog.New(slog.DiscardHandler)
		router := route.New(route.Options{Catalog: p.Catalog, Media: p.Media, Exports: p.Exports, Session: p.Session, Note: p.note, Log: log})
		stopping, running := make(chan struct{}), &sync.WaitGroup{}
		defer func() {
			close(stopping)
			running.Wait()
			p.Want(router.Close(), nil)
		}()
		p.Options = manage.Options{
			Catalog: p.Catalog, Media: p.Media, Exports: p.Exports, Stats: p.Stats, Router: router, Session: p.Session, Note: p.note,
			Stopping: stopping, Group: running, Log: log, TrashKeep: 24 * time.Hour,
		}
		test(ctx, p)
	})
}

func (p *Primary) note(_ context.Context, e catalog.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.events = append(p.events, e)
}

// TakeEvents returns the events that were noted since its last call.
func (p *Primary) TakeEvents() (events []catalog.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	events, p.events = p.events, nil
	return events
}

// Must returns the result of a call once the catalog's State shows it, or ends the test.
func (p *Primary) Must[R any](result R, err error) R {
	p.Helper()
	p.Want(err, nil)
	synctest.Wait()
	return result
}

// Fails returns a check that a call has failed with an error of a kind, whose message contains text.
func Fails(t *testing.T, kind error, text string) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
			t.Errorf("got error %v, want %q of the kind %q", err, text, kind)
		}
	}
}

// Fails is the function of that name for this test.
func (p *Primary) Fails(kind error, text string) func(any, error) { return Fails(p.T, kind, text) }
