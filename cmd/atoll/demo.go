//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/demo"
)

// demoCommand is "atoll demo" with its verbs that break and mend nodes.
func demoCommand(app *cli.App) *cobra.Command {
	o := demo.Options{Out: os.Stdout, Err: os.Stderr, Version: buildVersion()}
	var verbose bool
	cmd := &cobra.Command{
		Use:     "demo",
		Short:   "Run a disposable five-node cluster for experiments",
		GroupID: "run",
		Long: `Run a disposable cluster in one process, on loopback only: five storage nodes in
five directories, an embedded catalog and all gateways. It runs until Ctrl-C.
From another terminal, inject and clear node failures with the commands below.`,
		Example: `  atoll demo
  atoll demo --script tour --rm     # play the tour and clean up
  atoll demo kill 3                 # in another terminal
  atoll demo revive 3`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.Log = slog.New(slog.NewTextHandler(io.Discard, nil))
			if verbose {
				o.Log = slog.New(slog.NewTextHandler(os.Stderr, nil))
			}
			return demo.Run(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Dir, "dir", "", "data directory (default: ./atoll-demo, or a temporary one with --script and --rm)")
	f.IntVar(&o.Nodes, "nodes", 5, "number of storage nodes, 1 to 16")
	f.StringVar(&o.Limit, "node-size", "10G", "capacity of each node")
	f.BoolVar(&o.Remove, "rm", false, "delete the demo's data on exit")
	f.StringVar(&o.Script, "script", "", `"tour" runs the guided tour and exits`)
	f.StringVar(&o.Listen, "listen", "127.0.0.1:7400", "address of the control API")
	f.StringVar(&o.NBD, "nbd", "127.0.0.1:10809", "TCP address for NBD, or none")
	f.StringVar(&o.S3, "s3", "", "TCP address for S3, or none (default: "+demo.DefaultS3+", or else a free port)")
	f.BoolVar(&verbose, "verbose", false, "show the server's log")
	for _, v := range []struct{ verb, short string }{
		{"kill", "Stop a node as if its process had crashed"},
		{"pause", "Make a node hang"},
		{"slow", "Make a node's disk slow"},
		{"fail", "Make a node's disk fail"},
		{"corrupt", "Flip bits in a node's stored data"},
		{"fill", "Make a node's disk full"},
		{"revive", "Clear the faults injected into a node"},
	} {
		cmd.AddCommand(injectCommand(app, v.verb, v.short))
	}
	cmd.AddCommand(addNodeCommand(app))
	return cmd
}

// injectCommand is one of the verbs.
func injectCommand(app *cli.App, verb, short string) *cobra.Command {
	var delay time.Duration
	cmd := &cobra.Command{
		Use:   verb + " NODE",
		Short: short,
		Args:  cobra.ExactArgs(1),

		ValidArgsFunction: app.CompleteNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil || n == 0 {
				return fmt.Errorf("node %q: want a number from \"atoll node ls\": %w", args[0], atoll.ErrInvalid)
			}
			return app.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Demo.Inject(ctx, &atollv1.InjectRequest{Node: uint32(n), Fault: verb, Delay: durationpb.New(delay)})
				if err == nil {
					fmt.Fprintln(cmd.OutOrStdout(), r.Message)
				}
				return err
			})
		},
	}
	if verb == "slow" {
		client.DurationVar(cmd.Flags(), &delay, "delay", 100*time.Millisecond, "latency added to every disk operation")
	}
	return cmd
}

// addNodeCommand is "atoll demo add-node".
func addNodeCommand(app *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "add-node",
		Short: "Add a node to the demo cluster",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return app.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Demo.AddNode(ctx, &atollv1.AddNodeRequest{})
				if err == nil {
					fmt.Fprintf(cmd.OutOrStdout(), "node %d in %s\n", r.Node, r.Path)
				}
				return err
			})
		},
	}
}
