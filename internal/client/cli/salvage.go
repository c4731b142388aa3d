package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/dbtransfer"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/transfer"
)

// salvage is "atoll volume recover --salvage".
func (a *App) salvage(cmd *cobra.Command, name string, dryRun, yes bool) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		if dryRun || !yes {
			r, err := c.Volumes.SalvageVolume(ctx, &atollv1.SalvageVolumeRequest{Name: name, DryRun: true})
			if err != nil {
				return err
			}
			if dryRun {
				return a.Show(r, func() { printSalvage(a.Out, name+" would lose", r) })
			}
			printSalvage(a.Err, name+" would lose", r)
			if err := a.Confirm("salvage %s?", name); err != nil {
				return err
			}
		}
		r, err := c.Volumes.SalvageVolume(ctx, &atollv1.SalvageVolumeRequest{Name: name})
		if err != nil {
			return err
		}
		if err := a.Show(r, func() { printSalvage(a.Out, name+" has lost", r) }); err != nil {
			return err
		}
		if r.OpenError != "" {
			return api.WithHint(fmt.Errorf("after the salvage: %s: %w", r.OpenError, atoll.ErrCorrupt), fmt.Sprintf("restore a version (%q)", "atoll versions "+name))
		}
		a.Hint("%s is open again; check it with %q", name, "atoll verify "+name)
		return nil
	})
}

func printSalvage(w io.Writer, subject string, r *atollv1.SalvageVolumeResponse) {
	for _, loss := range r.Losses {
		fmt.Fprintf(w, "%s %s\n", subject, loss)
	}
	if len(r.Losses) == 0 {
		fmt.Fprintf(w, "%s nothing of its log\n", subject)
	}
}

// addAllowHoles adds the flag by which copies and exports go on past damage.
func addAllowHoles(cmd *cobra.Command, allow *bool) {
	cmd.Flags().BoolVar(allow, "allow-holes", false, "go on past what cannot be read; list it, and exit with 10")
}

// exitWithHoles returns the exit status of a command that has listed its losses, or nil if it has none.
func exitWithHoles(lost bool) error {
	if !lost {
		return nil
	}
	return client.ExitStatus(client.ExitHoles)
}

// source returns what an export reads: the image, or with --allow-holes salvaged around it.
func (f *FileFlags) source(m *Image, salvaged *transfer.Salvaged) transfer.Image {
	if !f.allowHoles {
		return m
	}
	salvaged.Image = m
	return salvaged
}

// The functions below list losses on standard error, since standard output may carry the data.

func (a *App) printLostRanges(s Spec, lost []transfer.LostRange) error {
	for _, r := range lost {
		fmt.Fprintf(a.Err, "lost: %d bytes at offset %d of %s@%s\n", r.Length, r.Offset, s.Name, client.Printable(cmp.Or(r.Version, versionCur)))
	}
	return exitWithHoles(len(lost) > 0)
}

func (a *App) printLostKeys(res dbtransfer.Result) error {
	for _, what := range res.Lost {
		fmt.Fprintf(a.Err, "lost: %s\n", what)
	}
	if more := res.Losses - int64(len(res.Lost)); more > 0 {
		fmt.Fprintf(a.Err, "lost: %d more keys or ranges of keys\n", more)
	}
	return exitWithHoles(res.Losses > 0)
}

func (a *App) printFileLoss(l files.Loss) {
	name := client.Printable(l.Path)
	if len(l.Holes) == 0 {
		fmt.Fprintf(a.Err, "lost: %s: %s\n", name, client.Printable(l.Cause))
	}
	for _, h := range l.Holes {
		fmt.Fprintf(a.Err, "lost: %d bytes at offset %d of %s\n", h.Length, h.Offset, name)
	}
	if l.Kept != "" {
		fmt.Fprintf(a.Err, "kept with zeros there: %s\n", client.Printable(l.Kept))
	}
}
