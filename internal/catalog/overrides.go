package catalog

import (
	"context"
	"log/slog"
	"time"
)

const keyOverrides = statePrefix + "overrides"

// Overrides replace settings of all servers while they run. A zero field leaves each server its own
// value.
type Overrides struct {
	RepairAfter time.Duration `json:"repairAfter,omitempty"`
	RepairRate  *int64        `json:"repairRate,omitempty"` // The rate is in bytes a second, and 0 is no limit.
	LogLevel    *slog.Level   `json:"logLevel,omitempty"`

	ReplicaTimeout time.Duration `json:"replicaTimeout,omitempty"`
	MinReplicas    int           `json:"minReplicas,omitempty"` // It applies to media without a minimum of their own.

	MaxLock time.Duration `json:"maxLock,omitempty"` // It caps the length of new locks. See State.CheckLockLength.

	Webhook Webhook `json:"webhook,omitzero"`

	Provider *Provider `json:"provider,omitempty"` // It is nil until single sign-on is first set up.
}

// ChangeOverrides calls change with the current record, perhaps several times, and stores the result
// unless change fails.
func (c *Catalog) ChangeOverrides(ctx context.Context, change func(*Overrides) error) error {
	_, err := c.changeRecord(ctx, keyOverrides, nil, func(o *Overrides, _ bool) (bool, error) { return true, change(o) })
	return err
}
