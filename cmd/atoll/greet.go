//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/server"
)

// watchedByPerson reports whether a server runs on a terminal, and nobody has asked for a certain log.
func watchedByPerson(cfg *server.Config) bool {
	return client.IsTerminal(os.Stdout) && client.IsTerminal(os.Stderr) && !slices.ContainsFunc(cfg.Settings(), func(s server.Setting) bool {
		return (s.Key == "log-level" || s.Key == "log-format") && s.Origin != "default"
	})
}

// greet prints where a server listens and what to do next. It leaves out what it cannot find out.
func greet(ctx context.Context, w io.Writer, srv *server.Server) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	line := func(what, where string) {
		if where != "" {
			fmt.Fprintf(w, "  %-8s %s\n", what, where)
		}
	}
	if c, err := api.NewClient("unix:"+srv.Socket(), api.Credential{}, nil); err == nil {
		defer c.Close()
		url, _, _ := cli.ConsoleURL(ctx, c) // "atoll console" reports the error.
		line("console", url)
	}
	line("api", srv.APIAddr())
	line("nbd", srv.NBDAddr())
	line("redis", srv.RedisAddr())
	line("s3", srv.S3Addr())
	fmt.Fprintf(w, "  Ready after %.1f s. Next, in another terminal:\n", srv.Took().All.Seconds())
	if !hasDefaultSocket(ctx) {
		fmt.Fprintf(w, "    export ATOLL_SERVER=%q\n", "unix:"+srv.Socket())
	}
	fmt.Fprintln(w, "    atoll status\n    atoll volume create disk1 10G")
	fmt.Fprintln(w, "  Stop with Ctrl-C. Only warnings follow; --log-level info shows more.")
}

// hasDefaultSocket reports whether commands without --server reach this process.
func hasDefaultSocket(ctx context.Context) bool {
	c, err := api.NewClient("unix:"+api.DefaultSocket(), api.Credential{}, nil)
	if err != nil {
		return false
	}
	defer c.Close()
	status, _ := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{}) // A failure lists no process.
	return slices.ContainsFunc(status.GetProcesses(), func(p *atollv1.Process) bool { return p.Answering && int(p.Pid) == os.Getpid() })
}
