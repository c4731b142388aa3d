//go:build linux

package main

import (
	"context"
	"io"
	"os"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/server"
)

func recoverCluster(ctx context.Context, r cli.Recovery) (string, error) {
	return member.Recover(ctx, member.Recovery(r))
}

// restoreCluster makes a controller of a backup of the metadata, or without a directory
// only fills an external etcd.
func restoreCluster(ctx context.Context, backup io.Reader, settings []string) (string, error) {
	args := append([]string{"--log-level", "error"}, settings...)
	flags := pflag.NewFlagSet("restore", pflag.ContinueOnError)
	server.AddFlags(flags)
	if err := flags.Parse(args); err != nil {
		return "", err
	}
	cfg, err := server.LoadConfig(flags, os.Environ())
	if err != nil {
		return "", err
	}
	log, err := newLogger(cfg.LogLevel, cfg.LogFormat)
	if err != nil {
		return "", err
	}
	if !flags.Changed("data") {
		return server.Refill(ctx, cfg, log, backup)
	}
	return server.Restore(ctx, cfg, server.Options{Log: log, Version: buildVersion(), OwnsProcess: true}, backup)
}
