package export

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// An exclusive volume has one attachment or one plain NBD connection. The record of its gateway stands for that
// connection (catalog.VolumeGateway), and outlasts a crash, while the client may be reconnecting.
//
// An attach or a restore looks for plain clients while it holds the lock of the attachments. A gateway takes that
// lock too, when it connects or in RequireUnattached, and has a session or a record by then. So one sees the other.

// leaveWait is how long a client that has just disconnected may take to be gone.
const leaveWait = time.Second

// AwaitUnused returns ErrBusy if inUse still reports a plain client of an exclusive volume after a short wait.
func AwaitUnused(ctx context.Context, rec catalog.Medium, inUse func() (bool, error)) error {
	deadline := time.Now().Add(leaveWait)
	for backoff := retry.NewBackoff(5*time.Millisecond, 200*time.Millisecond); ; {
		if used, err := inUse(); err != nil || !used {
			return err
		}
		if time.Now().After(deadline) || backoff.Wait(ctx) != nil {
			return api.WithHint(fmt.Errorf("volume %q is exclusive, and an NBD client has it open: %w", rec.Name, atoll.ErrBusy),
				fmt.Sprintf("stop that client; for a live migration, or if it ended while its server was down, run %q", "atoll volume set "+rec.Name+" --exclusive=false"))
		}
	}
}

// requireNoPlainClient returns ErrBusy if the volume is exclusive and has a plain client. The caller holds v.attached.lock.
func (v *Volume) requireNoPlainClient(ctx context.Context, rec catalog.Medium) error {
	if !settings.Of(rec).Exclusive || mediaset.Mirrored(rec) {
		return nil
	}
	return AwaitUnused(ctx, rec, func() (bool, error) {
		if slices.ContainsFunc(v.attached.live(), func(c *nbd.Session) bool { return c.Gateway }) {
			return true, nil
		}
		gateways, err := v.service.cat.VolumeGateways(ctx, rec.ID)
		return len(gateways) > 0, err
	})
}

// RequireUnattached waits for an attach or a restore that is under way, and returns ErrBusy if the volume has an attachment.
func (v *Volume) RequireUnattached(ctx context.Context) error {
	return v.withAttachments(ctx, RequireDetached)
}
