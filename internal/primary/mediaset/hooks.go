package mediaset

import (
	"context"
	"time"
)

// Packages above this one keep their state of an open medium behind these interfaces. The set makes
// that state once the volume is open, before the engine opens and before any user gets the Handle.

// Quota limits the space of an open medium.
type Quota interface {
	// Space returns the quota and how much of it is left. Both are huge if there is no quota.
	Space() (total, free int64)
	// Recount applies the current quotas of the medium and of its owner, and returns the medium's usage.
	Recount(ctx context.Context) (used int64, err error)
	// NotifyEngine tells the current engine whether the quota is used up.
	NotifyEngine()
	// Closed is called after the volume has closed with err, unless the medium was lost or handed over.
	Closed(ctx context.Context, err error)
}

// Export stands for the block clients of an open medium.
type Export interface {
	// Clients counts the connected clients.
	Clients(context.Context) int
	// Disconnect ends their connections, and does not wait.
	Disconnect()
	// IfDetached runs fn while no block device can attach. It returns ErrBusy if one is attached.
	IfDetached(ctx context.Context, fn func() error) error
	// Change runs fn, which changes the pages, so that no client replays an earlier write afterwards.
	Change(ctx context.Context, fn func() error) error
	// AwaitReplay waits briefly for writes that a client is expected to replay after a takeover.
	AwaitReplay(context.Context)
}

// Observer is notified of each medium that has opened, and again before that closes.
type Observer interface {
	Opened(o *Handle, took time.Duration)
	Closing(*Handle)
}
