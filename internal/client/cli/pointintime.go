package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// addAt lets clone and restore choose their version by a time. It puts that version into their arguments.
func (a *App) addAt(k kind, c *cobra.Command) {
	example, wanted := map[string]string{"clone": ` rescue --at "today 14:05"`, "restore": " --at 10m"}[c.Name()]
	if !wanted {
		return
	}
	var at string
	c.Flags().StringVar(&at, "at", "", "take the newest version of this time or before, or of at least this age, such as 10m")
	c.Example += fmt.Sprintf("\n  %s %s %s%s", k.command(), c.Name(), k.example, example)
	run := c.RunE
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("at") {
			return run(cmd, args)
		}
		t, err := parseSince(at, time.Now())
		if err != nil {
			return err
		}
		args = slices.Clone(args)
		sources := args
		if c.Name() == "clone" {
			sources = args[:1]
		}
		return a.OneConnection(func() error {
			if err := a.Call(cmd, func(ctx context.Context, c *api.Client) error { return a.nameVersionsAt(ctx, c, sources, t) }); err != nil {
				return err
			}
			return run(cmd, args)
		})
	}
}

// nameVersionsAt adds to each NAME or NAME:/PATH the version that was the newest at a time, and says which that is.
func (a *App) nameVersionsAt(ctx context.Context, c *api.Client, args []string, at time.Time) error {
	chosen := map[string]*atollv1.Version{}
	for i, arg := range args {
		name, path := volumeName(arg), ""
		if file, ok := parseFileSpec(arg); ok {
			_, path, _ = strings.Cut(arg, ":/")
			name, path = file.name, ":/"+path
		}
		if namesVersion(name) {
			return client.Usagef("%s names a version; want either that or --at", name)
		}
		if chosen[name] == nil {
			r, err := (&Image{C: c, Name: name}).List(ctx)
			if err != nil {
				return DidYouMean(ctx, c, name, err)
			}
			v := versionAt(visible(r.Versions), at)
			if v == nil {
				return api.WithHint(fmt.Errorf("a version of %q from %s or before: %w", name, moment(at), atoll.ErrNotExist),
					fmt.Sprintf("%q lists what exists", "atoll versions "+name))
			}
			chosen[name] = v
			fmt.Fprintf(a.Err, "using %s of %s\n", Numbered(name, v), moment(v.Time.AsTime()))
		}
		medium, _, _ := strings.Cut(arg, ":/") // The argument keeps its optional prefix.
		if path != "" && medium == arg {
			medium = strings.TrimSuffix(arg, ":")
		}
		args[i] = Numbered(medium, chosen[name]) + path
	}
	return nil
}

// versionAt returns the version with the latest time that is not after t, or nil. Listings show whole
// seconds, so a version counts for the second in which it was taken.
func versionAt(versions []*atollv1.Version, t time.Time) (found *atollv1.Version) {
	for _, v := range versions {
		made := v.Time.AsTime()
		if t.Nanosecond() == 0 {
			made = made.Truncate(time.Second)
		}
		if !made.After(t) && (found == nil || !v.Time.AsTime().Before(found.Time.AsTime())) {
			found = v
		}
	}
	return found
}

// A listing folds a run of at least foldFrom scheduled versions that are at most denseGap apart.
const (
	foldFrom = 30
	denseGap = 20 * time.Minute
)

// foldDense replaces the inner rows of each dense run with one row. Row i shows version i.
func foldDense(r *atollv1.ListVersionsResponse, rows [][]string) (folded [][]string) {
	plain := func(v *atollv1.Version) bool {
		marked := v.Name != "" || v.Last || v.Release || v.Protected && !v.OnlyLocked || len(v.Children) > 0 || v.Number == r.CurParent
		return v.Properties["schedule"] != "" && !marked
	}
	continues := func(before, v *atollv1.Version) bool {
		return plain(before) && plain(v) && v.Parent == before.Number && (v.LockedUntil == nil) == (before.LockedUntil == nil) &&
			v.Time.AsTime().Sub(before.Time.AsTime()) <= denseGap
	}
	for from, to := 0, 0; from < len(rows); from = to {
		for to++; to < len(rows) && continues(r.Versions[to-1], r.Versions[to]); {
			to++
		}
		if to-from < foldFrom {
			folded = append(folded, rows[from:to]...)
			continue
		}
		gap := make([]string, len(rows[from]))
		gap[0], gap[len(gap)-1] = "…", fmt.Sprintf("%d more; see --all", to-from-2)
		folded = append(folded, rows[from], gap, rows[to-1])
	}
	return folded
}
