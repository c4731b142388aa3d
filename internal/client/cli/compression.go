package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

const compressUsage = "compress sealed data in the background"

// optionalBool is a flag for a field that can be absent.
type optionalBool struct{ to **bool }

func (o optionalBool) Type() string { return "bool" }
func (o optionalBool) String() string {
	return strconv.FormatBool(o.to != nil && *o.to != nil && **o.to)
}

func (o optionalBool) Set(text string) error {
	value, err := strconv.ParseBool(text)
	*o.to = &value
	return err
}

// estimateCompression carries out "volume set --compress --dry-run".
func (a *App) estimateCompression(cmd *cobra.Command, name string, req *atollv1.SetSettingsRequest) error {
	if !proto.Equal(req, &atollv1.SetSettingsRequest{Compress: new(true)}) {
		return client.Usagef("--dry-run goes with --compress alone")
	}
	return a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Volumes.EstimateCompression(ctx, &atollv1.EstimateCompressionRequest{Name: volumeName(name)})
		if err != nil {
			return DidYouMean(ctx, c, name, err)
		}
		return a.Show(r, func() {
			if r.SampledBytes == 0 {
				fmt.Fprintf(a.Out, "%s: no data to compress\n", client.Printable(name))
				return
			}
			fmt.Fprintf(a.Out, "%s: about %s, from a sample of %s\n", client.Printable(name), a.savingText(r.PlainBytes, r.StoredBytes), a.Size(r.SampledBytes))
		})
	})
}

func (a *App) savingText(plain, stored int64) string {
	return fmt.Sprintf("%s in %s, %d%% saved", a.Size(plain), a.Size(stored), 100*max(plain-stored, 0)/max(plain, 1))
}

// printCompressionOf prints the lines of "atoll info" about compression.
func (a *App) printCompressionOf(v *atollv1.Volume) {
	c := v.Compression
	if !v.Compress && c == nil {
		return
	}
	text := "on"
	if !v.Compress {
		text = "off"
	} else if v.ColdAfter != nil {
		text += ", after " + ageText(v.ColdAfter.AsDuration())
	}
	if c.GetStoredBytes() > 0 {
		text += "; " + a.savingText(c.PlainBytes, c.StoredBytes)
	}
	if c.GetWaitingBytes() > 0 {
		text += "; " + a.Size(c.WaitingBytes) + " waiting"
	}
	if c.GetSkippedBytes() > 0 {
		text += "; " + a.Size(c.SkippedBytes) + " not worth it"
	}
	a.line("compression", "%s", text)
}

// withSavedColumn adds what compression saves to the table of "atoll du", if it saves anything. A last row may be the total.
func (a *App) withSavedColumn(all []Usage, headers []string, rows [][]string) []string {
	var total int64
	for _, u := range all {
		total += u.Saved
	}
	if total == 0 {
		return headers
	}
	for i := range rows {
		saved := total
		if i < len(all) {
			saved = all[i].Saved
		}
		rows[i] = slices.Insert(rows[i], 3, a.sizeIf(saved))
	}
	return slices.Insert(headers, 3, ">SAVED")
}
