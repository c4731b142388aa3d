package health

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The event loop of the Redis gateway is probed every redisProbeEvery, and has redisProbeWait to answer.
const (
	redisProbeEvery = 3 * time.Second
	redisProbeWait  = 5 * time.Second
)

// checkRedis reports a Redis gateway whose event loop does not answer.
func (s *Monitor) checkRedis(ctx context.Context) {
	found := redisProblems(ctx, s.opts.PingRedis, s.session().Process().Host)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.redis = found
}

func redisProblems(ctx context.Context, ping func(context.Context) error, host string) []catalog.Problem {
	limited, cancel := context.WithTimeout(ctx, redisProbeWait)
	defer cancel()
	if !errors.Is(ping(limited), atoll.ErrTimeout) || ctx.Err() != nil {
		return nil
	}
	return []catalog.Problem{{
		Code: "redis-stalled", Severity: catalog.SeverityDegraded, Object: host,
		Text: fmt.Sprintf("the Redis gateway on %s has not answered for %v or more, so its clients wait", host, redisProbeWait),
		Fix:  "check the server's load and disks; if it lasts, save /debug/pprof/goroutine?debug=2 for a bug report and restart the server",
	}}
}
