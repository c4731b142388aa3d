//go:build linux

package main

import (
	"fmt"
	stdlog "log"
	"log/slog"
	"os"
	"strings"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server"
)

// faultsEnv, in the environment, has a server take the calls of "atoll demo" that
// break its nodes, from those who may use its API: for tests of whole clusters.
const faultsEnv = "ATOLL_TEST_FAULTS"

// serverCommand is "atoll server".
func serverCommand() *cobra.Command {
	var showConfig bool
	cmd := &cobra.Command{
		Use:     "server",
		Short:   "Run a server: controller, storage nodes and gateways",
		GroupID: "run",
		Long: `Run a server. Without flags it is a complete cluster on loopback: an embedded
catalog (etcd), three storage nodes under the data directory, and the gateways.

  127.0.0.1:7400   control API, console and HTTP gateways (--listen)
  127.0.0.1:10809  NBD (--nbd)
  127.0.0.1:6380   Redis (--redis)

On loopback, root and the server's user and group need no login for NBD and
Redis. Pass "none" to close either port. The two ports after --listen carry
traffic between servers. S3 is served only with --s3.

Every flag is also an environment variable (--disk-limit is ATOLL_DISK_LIMIT)
and a key in the TOML file. "atoll server --show-config" prints the settings
that a server would start with; "atoll config show --origin" prints those of a
running server.`,
		Example: `  atoll server
  atoll server --disk /mnt/a --disk /mnt/b --disk /mnt/c
  atoll server --join 127.0.0.1:7400 --token A1… --data ./second \
      --listen 127.0.0.1:7500 --nbd none`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := server.LoadConfig(cmd.Flags(), os.Environ())
			if err != nil {
				return err
			}
			if showConfig {
				for _, s := range cfg.Settings() {
					fmt.Fprintln(cmd.OutOrStdout(), s)
				}
				return cfg.CheckStart()
			}
			greets := watchedByPerson(cfg)
			if greets {
				cfg.LogLevel = "warn"
				fmt.Printf("  starting with the data in %s\n", cfg.Data)
			}
			level, err := parseLevel(cfg.LogLevel)
			if err != nil {
				return err
			}
			log := slog.New(withoutRepeats(newHandler(level, cfg.LogFormat)))
			// What libraries print by themselves would break a log in JSON.
			stdlog.SetFlags(0)
			stdlog.SetOutput(slog.NewLogLogger(log.Handler(), slog.LevelInfo).Writer())
			progress, stopExtending := extendStart(log, func(state string) { notify(log, state) })
			srv, err := server.StartAndWait(cmd.Context(), cfg, server.Options{Log: log, LogLevel: level, Version: buildVersion(), OwnsProcess: true, Faults: os.Getenv(faultsEnv) != "", MountHolder: mountHolder, Progress: progress})
			stopExtending()
			if err != nil && cmd.Context().Err() != nil {
				log.Info("stop requested during the start", "err", err)
				return nil
			}
			if err != nil {
				return err
			}
			notify(log, daemon.SdNotifyReady)
			if greets {
				greet(cmd.Context(), os.Stdout, srv)
			}
			select {
			case <-cmd.Context().Done():
				log.Info("stop requested")
			case err = <-srv.Failed():
			}
			notify(log, daemon.SdNotifyStopping)
			if serr := srv.Stop(); err == nil {
				err = serr
			}
			return err
		},
	}
	server.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&showConfig, "show-config", false, "print the settings with their origins, check them and exit")
	return cmd
}

// notify tells systemd; outside it does nothing.
func notify(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("systemd notification failed", "err", err)
	}
}

// newLogger logs to standard error.
func newLogger(level, format string) (*slog.Logger, error) {
	l, err := parseLevel(level)
	if err != nil {
		return nil, err
	}
	return slog.New(newHandler(l, format)), nil
}

func parseLevel(level string) (*slog.LevelVar, error) {
	l := new(slog.LevelVar)
	if err := l.UnmarshalText([]byte(strings.ToUpper(level))); err != nil {
		return nil, fmt.Errorf("log level %q: want debug, info, warn or error: %w", level, atoll.ErrInvalid)
	}
	return l, nil
}

func newHandler(level slog.Leveler, format string) slog.Handler {
	opts := &slog.HandlerOptions{Level: level}
	if format == "json" {
		return slog.NewJSONHandler(os.Stderr, opts)
	}
	return slog.NewTextHandler(os.Stderr, opts)
}
