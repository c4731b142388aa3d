package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

const forceUsage = "fence the volume's writable block devices first; they fail from then on"

const (
	writersUsage = "do not ask if an NBD client has written; its later requests fail"
	restoreUsage = "do not ask if an NBD client has written, or a lifecycle rule would delete the objects again"
)

func (a *App) volumeFence() *cobra.Command {
	var host string
	cmd := &cobra.Command{
		Use:   "fence NAME",
		Short: "Cut off a volume's writable block devices on all machines",
		Long: `Cut off the writable block devices that "atoll volume attach" made for a volume,
on all machines. They cannot read or write any more, and their unflushed writes
may be lost. Read-only devices and other NBD clients are not affected.

A machine that has died with the volume attached keeps it busy until it is
fenced. "atoll volume info" lists the machines, and --host fences only one.`,
		Example: "  atoll volume fence disk1\n  atoll volume fence disk1 --host web3",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := volumeName(args[0])
			if host == "" && cmd.Flags().Changed("host") {
				return client.Usagef("--host is empty; leave it out to fence all machines")
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := fence(ctx, c, name, host)
				if err != nil {
					return DidYouMean(ctx, c, name, err)
				}
				return a.Show(r, func() {
					if len(r.Fenced) == 0 {
						fmt.Fprintf(a.Out, "%s: not attached\n", name)
					}
					for _, at := range r.Fenced {
						fmt.Fprintf(a.Out, "%s: fenced on %s\n", name, at.Host)
					}
				})
			})
		},
	}
	cmd.Flags().StringVar(&host, "host", "", "fence only the devices on this machine")
	return cmd
}

// fence fences a volume's attachments on a host, or on all hosts if host is empty.
func fence(ctx context.Context, c *api.Client, name, host string) (*atollv1.FenceVolumeResponse, error) {
	ids := []string{""}
	if host != "" {
		v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name})
		if err != nil {
			return nil, err
		}
		ids = nil
		for _, at := range v.Attachments {
			if at.Host == host {
				ids = append(ids, at.Id)
			}
		}
		if ids == nil && len(v.Attachments) > 0 {
			return nil, api.WithHint(fmt.Errorf("volume %q has no attachment on %q: %w", name, host, atoll.ErrInvalid),
				fmt.Sprintf("%q lists the machines", "atoll volume info "+name))
		}
	}
	all := &atollv1.FenceVolumeResponse{}
	for _, id := range ids {
		r, err := c.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: name, Id: id})
		if err != nil {
			return nil, err
		}
		all.Fenced = append(all.Fenced, r.Fenced...)
	}
	return all, nil
}

// fenceIfBusy makes a call. With force, if that is refused as busy, it fences the volume's
// attachments and calls again. So a call that is wrong in another way fences nothing.
func (a *App) fenceIfBusy(ctx context.Context, c *api.Client, name string, force bool, call func() error) error {
	err := call()
	if !force || !errors.Is(err, atoll.ErrBusy) {
		return err
	}
	r, ferr := c.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: name})
	if ferr != nil || len(r.Fenced) == 0 {
		return errors.Join(err, ferr)
	}
	a.hintFenced(name, r.Fenced)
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
		text := "on " + at.Host + ", " + client.Ago(at.Created.AsTime())
		if at.Exclusive {
			text += ", exclusive"
		}
		if !at.Connected {
			text += ", not connected"
		}
		a.line("attached", "%s", text)
		if !at.Connected {
			a.Hint("if %s is dead, clear its record with: atoll volume fence %s --host %s", at.Host, v.Name, at.Host)
		}
	}
}
