package main

import (
	"context"
	"os"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/server"
)

// formatLevel is the newest format level that this program's server supports.
const formatLevel = catalog.Level

// raiseProcs gives the process as many threads as a server wants. Go's default is the number of cores, or the
// cgroup's CPU limit if that is less.
func raiseProcs() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(server.Procs(runtime.GOMAXPROCS(0)))
	}
}

// runMountHelper runs if mount(8) or umount(8) has called this program, and reports whether it has.
func runMountHelper(ctx context.Context, app *cli.App, root *cobra.Command) (code int, ok bool) {
	if !cli.IsMountHelper(os.Args[0]) {
		return 0, false
	}
	return cli.RunMountHelper(ctx, app, root, os.Args[0], os.Args[1:]), true
}

// serverCommands returns the commands that run a server or open its data.
func serverCommands(app *cli.App) []*cobra.Command {
	return []*cobra.Command{serverCommand(), setupCommand(), csiCommand(app), holderCommand(), demoCommand(app), app.CheckCommand(checkOffline), app.ClusterCommand(restoreCluster, recoverCluster)}
}
