//go:build !linux

package main

import (
	"context"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
)

// Outside Linux the program is a client, and contains no server.

const formatLevel = 0

func raiseProcs() {}

func runMountHelper(context.Context, *cli.App, *cobra.Command) (code int, ok bool) { return 0, false }

// serverCommands returns stubs of the server's commands, which report that they need Linux.
func serverCommands(app *cli.App) []*cobra.Command {
	checkOffline := func(context.Context, string, []string, []string, bool, func(string, *atollv1.CheckVolumeResponse, error)) error {
		return atoll.RequireLinux("checking a stopped server")
	}
	restoreCluster := func(context.Context, io.Reader, []string) (string, error) {
		return "", atoll.RequireLinux("restoring a cluster")
	}
	recoverCluster := func(context.Context, cli.Recovery) (string, error) {
		return "", atoll.RequireLinux("recovering a cluster")
	}
	return []*cobra.Command{
		linuxOnly("server", "Run a server"), linuxOnly("demo", "Run a disposable cluster"), linuxOnly("setup", "Configure and start this machine's server"), linuxOnly("csi", "Run the CSI driver for Kubernetes"),
		app.CheckCommand(checkOffline), app.ClusterCommand(restoreCluster, recoverCluster),
	}
}

// linuxOnly returns a command that takes any arguments and fails.
func linuxOnly(name, short string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: short + " (Linux only)", GroupID: "run", DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return api.WithHint(atoll.RequireLinux(strconv.Quote(cmd.CommandPath())), "run it on a Linux machine, and name that with --server")
		},
	}
}
