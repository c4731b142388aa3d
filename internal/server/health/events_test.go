package health

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A server may crash as soon as Note has returned. A flood must not wait for the log's limited rate.
func TestChangeIsRecordedBeforeItsAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		cat, err := catalog.Open(t.Context(), store.Client("server"), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer cat.Close()
		var logged strings.Builder
		l := NewEventLog(EventOptions{Host: "host", Leads: func() bool { return false }, Log: slog.New(slog.NewTextHandler(&logged, nil))})
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() { l.Run(ctx, cat) })
		synctest.Wait()

		begun := time.Now()
		for i := range 4 * writeBurst {
			object := fmt.Sprintf("disk%03d", i)
			l.Note(api.WithOrigin(ctx, api.Origin{User: "alice"}), catalog.Event{Kind: "call", Text: "delete volume", Object: object})
			events, _, err := cat.Events(ctx, "")
			recorded := slices.ContainsFunc(events, func(e catalog.Event) bool { return e.Object == object })
			if err != nil || !recorded && (i < writeBurst/2 || !strings.Contains(logged.String(), object)) {
				t.Fatalf("a crash would hide the deletion of %s (%v)", object, err)
			}
		}
		if took := time.Since(begun); took > recordWait {
			t.Errorf("the calls have waited for %v of virtual time", took)
		}
	})
}
