package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// The helper processes of the CSI driver are those of "volume attach" and "mount".

// ServeNodeDevice serves the volume with a name and an ID as an exclusive block device, prints its
// Attachment, and returns after SIGTERM. It replaces an earlier device of the same node.
func (a *App) ServeNodeDevice(cmd *cobra.Command, name, id, node string, ioTimeout time.Duration) error {
	return a.serveAttachment(cmd, name, AttachOptions{Driver: DriverAny, Exclusive: true, IOTimeout: ioTimeout, host: node, slot: "csi", mediumID: id})
}

// ServeNodeMount mounts a file system for all users of this machine, with a credential that need
// not be an administrator's. It prints a line, and returns when the mount is gone. Programs
// wait for a server for ioTimeout.
func (a *App) ServeNodeMount(ctx context.Context, req *atollv1.MountRequest, ioTimeout time.Duration) error {
	return (&mountRelay{App: &a.App, req: req, forNode: true, nodeTimeout: ioTimeout}).run(ctx)
}
