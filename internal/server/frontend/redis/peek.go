package redis

import (
	"context"
	"strings"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// peek looks up a user's database without opening it.
func (s *Frontend) peek(ctx context.Context, user, name string) (none resp.PeekResult, err error) {
	if strings.Contains(name, "@") {
		return none, nil
	}
	rec, err := s.find(ctx, user, name)
	if err != nil {
		return none, err
	}
	if d := s.env.Media.PeekDatabase(rec.ID); d != nil {
		return resp.PeekResult{DB: d}, nil
	}
	remote, err := s.env.Router.PrimaryOf(ctx, rec.ID)
	if err != nil {
		return none, err
	}
	if remote != nil {
		return none, &resp.Elsewhere{Connect: remote.Dialer(ALPN)}
	}
	head, err := s.env.Catalog.Head(ctx, rec.ID)
	if err != nil || head.Keys == nil {
		return none, err
	}
	return resp.PeekResult{Closed: true, Keys: *head.Keys}, nil
}
