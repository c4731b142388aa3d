package server

import (
	"cmp"
	"context"
)

// followLogLevel applies the cluster's override of the log level until ctx ends.
func (s *Server) followLogLevel(ctx context.Context) {
	own := s.opts.LogLevel.Level()
	for {
		changed := s.cat.Changed()
		s.opts.LogLevel.Set(*cmp.Or(s.cat.State().Overrides.LogLevel, &own))
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
