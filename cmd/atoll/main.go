// Command atoll is the one binary of Atoll: it runs servers and talks to them.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/cli/curve"
	"github.com/atollstore/atoll/internal/client/cli/rbd"
)

func main() {
	os.Exit(run())
}

// run returns the exit code. A panic becomes a message and a code of its own.
func run() (code int) {
	raiseProcs()
	defer func() {
		if r := recover(); r != nil {
			fmt.Fprintf(os.Stderr, "atoll: internal error: %v\n%s\nPlease report this with the lines above.\n", r, debug.Stack())
			code = client.ExitOther
		}
	}()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	app := &cli.App{App: client.App{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}}
	root := commandTree(app)
	if filepath.Base(os.Args[0]) == "rbd" {
		return rbd.Run(ctx, app, root, os.Args[1:])
	}
	if code, ok := runMountHelper(ctx, app, root); ok {
		return code
	}
	if name, ok := curve.CurveName(os.Args[0]); ok {
		return curve.Run(ctx, app, root, name, os.Args[1:])
	}
	return cli.Run(ctx, app, root, os.Args[1:])
}

// commandTree returns the client's commands and those that run a server.
func commandTree(app *cli.App) *cobra.Command {
	app.Build = cli.Build{Commit: thisRelease().commit, FormatLevel: formatLevel}
	root := cli.New(app, buildVersion())
	root.AddCommand(serverCommands(app)...)
	root.AddCommand(append(curve.Commands(app), rbd.Command(app))...)
	return root
}
