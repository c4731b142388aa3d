package mimei

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// MiMei's rights can give a user more than ownership does, so the backend is not asked in the
// name of a session's user. The gateway may use the media in its own directory, and any other
// medium only in the name of the owner who has brought it to MiMei (adopt).

type principalKey struct{}

// WithPrincipal returns a context for calls of a Backend that are made for who.
func WithPrincipal(ctx context.Context, who auth.Principal) context.Context {
	return context.WithValue(ctx, principalKey{}, who)
}

// PrincipalOf returns for whom a call of a Backend is made. By default that is the gateway, which
// has its own directory and nothing else.
func PrincipalOf(ctx context.Context) auth.Principal {
	if who, ok := ctx.Value(principalKey{}).(auth.Principal); ok {
		return who
	}
	return auth.Principal{Dir: atoll.MiMeiDir}
}

// asServer returns a context for the gateway's own upkeep, and for what another server has authorized.
func asServer(ctx context.Context) context.Context {
	return WithPrincipal(ctx, auth.Principal{Name: catalog.Root, Admin: true})
}

// delegate returns a context for calls about the medium of a record.
func (s *Service) delegate(ctx context.Context, r *record) context.Context {
	if r.Name == "" || PrincipalOf(ctx).Admin {
		return ctx
	}
	s.mu.Lock()
	if now := s.mu.records[r.Mid]; now != nil { // A handle's record may name an earlier owner.
		r = now
	}
	s.mu.Unlock()
	return WithPrincipal(ctx, auth.Principal{Name: r.Owner, Dir: atoll.MiMeiDir})
}

// visitRecord opens the medium of a record, with the principal that delegate chooses.
func (s *Service) visitRecord(ctx context.Context, r *record, number uint64) (*Visit, error) {
	return s.visit(s.delegate(ctx, r), r.kind(), r.name(), number)
}
