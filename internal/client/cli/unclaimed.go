package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// unclaimedFlags are the flags of "atoll check" that deal with unclaimed segments.
type unclaimedFlags struct {
	adopt, discard, name, kind, size string
	yes                              bool
}

// addUnclaimedFlags gives "atoll check" the flags --adopt and --discard, which run in place of a check.
func (a *App) addUnclaimedFlags(cmd *cobra.Command) {
	var u unclaimedFlags
	f := cmd.Flags()
	f.StringVar(&u.adopt, "adopt", "", "bring back the medium with this `ID` from the unclaimed segments that status reports")
	f.StringVar(&u.name, "as", "", "with --adopt: the medium's new `name`")
	f.StringVar(&u.kind, "kind", "", "with --adopt, if the segments do not say: volume, fs or db")
	f.StringVar(&u.size, "size", "", "with --adopt and --kind volume: the volume's `size`")
	f.StringVar(&u.discard, "discard", "", "permanently delete the unclaimed segments of the medium with this `ID`")
	f.BoolVarP(&u.yes, "yes", "y", false, "with --discard: do not ask for confirmation")
	check := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		adopts, discards := f.Changed("adopt"), f.Changed("discard")
		checks := len(args) > 0 || f.Changed("read") || f.Changed("data") || f.Changed("disk")
		switch {
		case !adopts && !discards:
			return check(cmd, args)
		case checks || adopts && discards:
			return client.Usagef("--adopt and --discard cannot be combined with names, a check or each other")
		}
		if adopts {
			return a.adoptSegments(cmd, u)
		}
		return a.discardSegments(cmd, u)
	}
}

func (a *App) adoptSegments(cmd *cobra.Command, u unclaimedFlags) (err error) {
	req := &atollv1.AdoptSegmentsRequest{Id: u.adopt, Name: volumeName(u.name), Kind: u.kind}
	if u.size != "" {
		req.SizeBytes, err = atoll.ParseSize(u.size)
		if err != nil {
			return client.Usagef("--size: %v", err)
		}
	}
	return a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
		return showReply(ctx, a, c.Cluster.AdoptSegments, req, func(v *atollv1.Volume) {
			fmt.Fprintf(a.Out, "adopted %s\n", v.Name)
			a.Hint(`"atoll verify" shows whether it is whole`)
		})
	})
}

func (a *App) discardSegments(cmd *cobra.Command, u unclaimedFlags) error {
	if !u.yes && !client.IsTerminal(a.Err) {
		return client.Usagef("--discard deletes the segments permanently: pass --yes to confirm")
	}
	if !u.yes {
		if err := a.Confirm("permanently delete the unclaimed segments of medium %s?", u.discard); err != nil {
			return err
		}
	}
	return a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
		req := &atollv1.DiscardSegmentsRequest{Id: u.discard}
		return showReply(ctx, a, c.Cluster.DiscardSegments, req, func(r *atollv1.DiscardSegmentsResponse) {
			fmt.Fprintf(a.Out, "deleted %s of unclaimed segments\n", a.Size(r.Bytes))
		})
	})
}
