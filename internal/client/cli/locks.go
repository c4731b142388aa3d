package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// longLock is the length beyond which a lock is more likely a slip than a wish.
const longLock = 366 * 24 * time.Hour

const longLockUsage = "do not ask before a lock of over a year"

// addUntil lets "protect" lock a version.
func (a *App) addUntil(cmd *cobra.Command, snap *snapFlag) {
	var until string
	var yes bool
	cmd.Long = `Protect a version from deletion, until "atoll unprotect".

With --until, lock it instead. Nobody can delete a locked version or its medium
before that time, not even an administrator. A lock can be extended, but never
shortened or lifted.`
	cmd.Example = "  atoll volume protect disk1@monday\n  atoll volume protect disk1@monday --until 30d"
	cmd.Flags().StringVar(&until, "until", "", "lock it until a date, or for a duration such as 30d")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, longLockUsage)
	protect := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("until") {
			return protect(cmd, args)
		}
		s, err := snap.version(args[0])
		if err != nil {
			return err
		}
		end, err := parseLockEnd(until, time.Now())
		if err != nil {
			return err
		}
		if err := a.confirmLock(time.Until(end), yes, fmt.Sprintf("%s until %s", s, moment(end))); err != nil {
			return err
		}
		return a.Call(cmd, func(ctx context.Context, c *api.Client) error { return a.lock(ctx, c, s, end) })
	}
}

// parseLockEnd is ParseExpiry with days of 24 hours, as the cluster's cap has them.
func parseLockEnd(text string, now time.Time) (time.Time, error) {
	if d, err := atoll.ParseDuration(text); err == nil {
		return now.Add(d), nil
	}
	return ParseExpiry(text, now)
}

// confirmLock asks before a long lock, if there is a terminal to ask at.
func (a *App) confirmLock(length time.Duration, yes bool, what string) error {
	if yes || length <= longLock || !client.IsTerminal(a.Err) {
		return nil
	}
	return a.Confirm("lock %s? Nobody can undo that.", what)
}

func (a *App) lock(ctx context.Context, c *api.Client, s Spec, end time.Time) error {
	v, err := c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: s.String(), LockUntil: timestamppb.New(end)})
	if err != nil {
		return DidYouMean(ctx, c, s.String(), err)
	}
	return a.Show(v, func() { fmt.Fprintf(a.Out, "%s@%s  %s\n", v.Medium, versionName(v), lockText(v.LockedUntil)) })
}

// lockText is empty if no lock holds.
func lockText(until *timestamppb.Timestamp) string {
	if until == nil {
		return ""
	}
	return "locked until " + lockEnd(until.AsTime())
}

func lockEnd(until time.Time) string { return until.Local().Format("2006-01-02 15:04") }

// lockLength writes whole days as such.
func lockLength(d time.Duration) string {
	if day := 24 * time.Hour; d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return atoll.FormatDuration(d)
}
