package kv

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	statusTimeout  = 2 * time.Second        // A member has this long to report its status.
	connectTimeout = 5 * time.Second        // This bounds one attempt to connect; TCP repeats a lost SYN ever more slowly.
	retryPause     = 500 * time.Millisecond // This is the pause between attempts to connect or to change the membership.
)

func bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, atoll.RequestTimeout)
}
