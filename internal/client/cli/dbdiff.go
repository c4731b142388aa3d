package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) dbDiff() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:   "diff NAME@VERSION",
		Short: "List the keys that changed since a version",
		Long: `List the keys that were added (+), removed (-) or modified (M) since a version,
with their types. JSON output encodes keys in base64.`,
		Example:           "  atoll db diff todo@monday\n  atoll db diff todo@monday --to tuesday",
		Args:              exactArgs(1, "NAME@VERSION"),
		ValidArgsFunction: a.completeArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			name, from, _ := strings.Cut(args[0], "@")
			if from == "" {
				return client.Usagef("%s names no version; want NAME@VERSION", args[0])
			}
			if name = volumeName(name); to != "" {
				name += "@" + to
			}
			return a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
				return a.printKeyChanges(ctx, c, &atollv1.DiffRequest{Name: name, From: from, Keys: true})
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "the later version (default: the current state)")
	return cmd
}

func (a *App) printKeyChanges(ctx context.Context, c *api.Client, req *atollv1.DiffRequest) error {
	stream, err := c.Versions.Diff(ctx, req)
	if err != nil {
		return err
	}
	defer stream.Close()
	list := a.JSONList()
	for stream.Receive() {
		for _, k := range stream.Msg().Keys {
			switch a.Output {
			case "json", "jsonl":
				err = list.Add(k)
			default:
				_, err = fmt.Fprintln(a.Out, keyChangeLine(k))
			}
			if err != nil {
				return err
			}
		}
	}
	if err := stream.Err(); err != nil {
		return err
	}
	return list.End()
}

// keyChangeLine has the key in quotes unless it is plain text.
func keyChangeLine(k *atollv1.KeyChange) string {
	mark, kind, key := "M", k.Is, string(k.Key)
	if k.Was == "none" {
		mark = "+"
	} else if k.Is == "none" {
		mark, kind = "-", k.Was
	}
	if q := strconv.Quote(key); key == "" || q[1:len(q)-1] != key {
		key = q
	}
	return fmt.Sprintf("%s %-6s %s", mark, kind, key)
}
