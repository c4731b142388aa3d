package mimei

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
)

// Events records what the backend does not see. Its methods do not wait, and find the client in their context.
type Events interface {
	// Changed records a change of rights, or a deletion. The medium is the zero one if the change is about none.
	Changed(ctx context.Context, m Medium, text string)
	// Flushed records that a database was emptied.
	Flushed(ctx context.Context, name string)
}

// noteChange records a change of rights or a deletion, on the medium of a record unless that is nil.
func (s *Service) noteChange(ctx context.Context, r *record, text string) {
	if s.events == nil {
		return
	}
	var m Medium
	if r != nil {
		m = Medium{Name: r.name(), Kind: r.kind()}
	}
	s.events.Changed(ctx, m, text)
}

// noteFlush records the flush of a handle's database at the server with the sessions, which alone knows the client.
func (s *Service) noteFlush(ctx context.Context, id string) {
	h, err := s.handle(id)
	if s.events == nil || err != nil || h.trusted || api.OriginOf(ctx) == (api.Origin{}) {
		return
	}
	name := home + h.mid
	if r, err := s.record(context.WithoutCancel(ctx), h.mid); err == nil {
		name = r.name()
	}
	s.events.Flushed(ctx, name)
}
