package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) volumeSchedule() *cobra.Command {
	var lock string
	var skip, yes bool
	cmd := &cobra.Command{
		Use:   "schedule NAME [SCHEDULE]",
		Short: "Show or set a schedule for automatic versions",
		Long: `Show or change the schedule on which versions of a volume are created and
deleted. "hourly=24,daily=7" creates one every hour and one every day, and keeps
24 and 7 of them. The periods are hourly, daily, weekly, monthly, yearly, or an
interval such as every=15m:8. "none" removes the schedule and keeps the existing
versions. A new schedule takes over the versions of the old one by their time. If
it would delete some, the command lists them and asks.

With --lock, nobody can delete a new version for that long, not even the
schedule. With --skip-unchanged, a period without writes gets no version, and
does not count. Both stay set until you change them or remove the schedule.`,
		Example: "  atoll volume schedule disk1 hourly=24,daily=7\n  atoll volume schedule disk1 daily=30 --lock 30d\n" +
			"  atoll volume schedule disk1 every=1m:1440 --skip-unchanged\n  atoll volume schedule disk1 none",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &atollv1.SetScheduleRequest{Name: volumeName(args[0])}
			if cmd.Flags().Changed("skip-unchanged") {
				req.SkipUnchanged = &skip
			}
			if cmd.Flags().Changed("lock") {
				length, err := atoll.ParseDuration(lock)
				if err != nil {
					return client.UsageError{Err: err}
				}
				if err := a.confirmLock(length, yes, "each new version for "+lockLength(length)); err != nil {
					return err
				}
				req.Lock = durationpb.New(length)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := applySchedule(ctx, c, req, args[1:])
				if err != nil {
					return DidYouMean(ctx, c, req.Name, err)
				}
				return a.Show(r, func() {
					if r.Schedule == "" {
						r.Schedule = "none"
					}
					fmt.Fprintf(a.Out, "%s: %s\n", req.Name, scheduleText(r))
				})
			})
		},
	}
	cmd.Flags().StringVar(&lock, "lock", "", "lock each new version for this long, such as 30d; 0 locks none")
	cmd.Flags().BoolVar(&skip, "skip-unchanged", false, "take no version while nothing was written since the last one")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask before versions are deleted, or locked for over a year")
	return cmd
}

// applySchedule sets the rules, if there are any, and the options in req. Without either it only reads the schedule.
func applySchedule(ctx context.Context, c *api.Client, req *atollv1.SetScheduleRequest, rules []string) (*atollv1.SetScheduleResponse, error) {
	if len(rules) == 0 {
		v, err := (&Image{C: c, Name: req.Name}).Volume(ctx)
		if err != nil || req.Lock == nil && req.SkipUnchanged == nil {
			return scheduleOf(v), err
		}
		req.Schedule = v.Schedule
	} else if rules[0] != "none" {
		req.Schedule = rules[0]
	}
	return c.Versions.SetSchedule(ctx, req)
}

func scheduleOf(v *atollv1.Volume) *atollv1.SetScheduleResponse {
	return &atollv1.SetScheduleResponse{Schedule: v.GetSchedule(), Lock: v.GetScheduleLock(), SkipUnchanged: v.GetScheduleSkipsUnchanged()}
}

func scheduleText(r *atollv1.SetScheduleResponse) string {
	text := r.Schedule
	if r.Lock != nil {
		text += "; locks for " + lockLength(r.Lock.AsDuration())
	}
	if r.SkipUnchanged {
		text += "; skips unchanged"
	}
	return text
}
