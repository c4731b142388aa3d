package redis

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Clients lists the clients of this server that have selected a database or a version of it.
func (s *Frontend) Clients(ctx context.Context, rec catalog.Medium) (out []*atollv1.Client, err error) {
	all, err := s.gateway.Clients(ctx)
	for _, c := range all {
		if name, version, _ := naming.SplitName(request(c.User, c.Database).Name); name == rec.Name && !atoll.IsCopyName(c.Database) {
			out = append(out, &atollv1.Client{Protocol: "redis", Address: c.Peer, User: accountOf(c.User), Name: c.Name, Version: version, Since: timestamppb.New(c.Since)})
		}
	}
	return out, err
}

// Commands counts the commands that have run at this server.
func (s *Frontend) Commands(ctx context.Context) (catalog.Operations, error) {
	count, took, err := s.gateway.Commands(ctx)
	return catalog.Operations{Count: count, Took: took}, err
}

// Ping returns when the gateway's event loop has answered.
func (s *Frontend) Ping(ctx context.Context) error { return s.gateway.Ping(ctx) }
