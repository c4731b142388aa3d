package cli

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
)

const forceUsage = "fence the volume's writable block devices first; they fail from then on"

func (a *App) volumeFence() *cobra.Command {
	return &cobra.Command{
		Use:   "fence NAME",
		Short: "Cut off a volume's writable block devices on all machines",
		Long: `Cut off the writable block devices that "atoll volume attach" made for a volume,
on all machines. They cannot read or write any more, and their unflushed writes
may be lost. Use it when a machine has died with the volume attached. Read-only
devices and other NBD clients are not affected.`,
		Example: "  atoll volume fence disk1",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := volumeName(args[0])
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Volumes.FenceVolume(ctx, connect.NewRequest(&atollv1.FenceVolumeRequest{Name: name}))
				if err != nil {
					return a.DidYouMean(ctx, c, name, err)
				}
				return a.Show(r.Msg, func() {
					if len(r.Msg.Fenced) == 0 {
						fmt.Fprintf(a.Out, "%s: not attached\n", name)
					}
					for _, at := range r.Msg.Fenced {
						fmt.Fprintf(a.Out, "%s: fenced on %s\n", name, at.Host)
					}
				})
			})
		},
	}
}

// fenceIfBusy makes a call. With force, if that is refused as busy, it fences the volume's
// attachments and calls again. So a call that is wrong in another way fences nothing.
func (a *App) fenceIfBusy(ctx context.Context, c *api.Client, name string, force bool, call func() error) error {
	err := call()
	if !force || !errors.Is(err, atoll.ErrBusy) {
		return err
	}
	r, ferr := c.Volumes.FenceVolume(ctx, connect.NewRequest(&atollv1.FenceVolumeRequest{Name: name}))
	if ferr != nil || len(r.Msg.Fenced) == 0 {
		return errors.Join(err, ferr)
	}
	a.hintFenced(name, r.Msg.Fenced)
	return call()
}

func (a *App) hintFenced(name string, fenced []*atollv1.Attachment) {
	for _, at := range fenced {
		a.Hint("fenced the device of %s on %s; detach it there", name, at.Host)
	}
}

// printAttachments adds a volume's writable block devices to its description.
func (a *App) printAttachments(v *atollv1.Volume) {
	for _, at := range v.Attachments {
		text := "on " + at.Host
		if at.Exclusive {
			text += ", exclusive"
		}
		if !at.Connected {
			text += ", not connected"
		}
		a.line("attached", "%s", text)
	}
}
