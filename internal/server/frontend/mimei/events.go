package mimei

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// events passes the gateway's events to the cluster's log.
type events struct{ log frontend.Events }

// Changed implements mimei.Events.
func (e events) Changed(ctx context.Context, m mimei.Medium, text string) {
	e.log.Note(ctx, catalog.Event{Kind: "call", Text: text, Object: m.Name, MediumKind: catalog.MediumKind(m.Kind)})
}

// Flushed implements mimei.Events.
func (e events) Flushed(ctx context.Context, name string) { e.log.NoteFlush(api.OriginOf(ctx), name) }
