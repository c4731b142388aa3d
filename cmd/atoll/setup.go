//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/server"
)

const (
	serviceConfig = "/etc/atoll/atoll.toml"
	serviceUnit   = "atoll.service"

	// setupHeader begins the files that "atoll setup" writes.
	setupHeader = "# Written by \"atoll setup\". After a change, run: systemctl restart atoll\n"

	// systemdTimeout bounds one call of systemctl. It exceeds the unit's own limits for a start or a stop.
	systemdTimeout = 3 * time.Minute
)

// setupCommand is "atoll setup".
func setupCommand() *cobra.Command {
	var dryRun bool
	settings := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	cmd := &cobra.Command{
		Use:     "setup --listen ADDRESS",
		Short:   "Configure and start this machine's server",
		GroupID: "run",
		Long: `Write /etc/atoll/atoll.toml, start the systemd service, and enable it once the
server is ready. Without --join, the server creates a new cluster. NBD and Redis
listen on the same address as the API; beyond loopback, all require TLS and a
login. Every setting of "atoll server" is accepted as a flag.

After a failure, run the command again with other flags. Once the server belongs
to a cluster, change its settings in the file.`,
		Example: `  atoll setup --listen 10.0.0.1 --disk /mnt/a --disk /mnt/b
  atoll setup --listen 10.0.0.2 --disk /mnt/a --join 10.0.0.1 --token A1…`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, text, err := setupConfig(settings)
			if err != nil {
				return err
			}
			if dryRun {
				_, err := cmd.OutOrStdout().Write(text)
				return err
			}
			if os.Getuid() != 0 {
				return api.WithHint(fmt.Errorf("writing %s needs root: %w", serviceConfig, atoll.ErrDenied), "use sudo")
			}
			s := service{configPath: serviceConfig, defaultData: settings.Lookup("data").DefValue, run: runSystemdTool, check: checkMachine, out: cmd.OutOrStdout()}
			return s.setUp(cmd.Context(), cfg, text)
		},
	}
	server.AddFlags(settings)
	listen := settings.Lookup("listen")
	listen.Usage, listen.DefValue = "HOST[:PORT] at which clients and other servers reach this machine", ""
	settings.VisitAll(func(f *pflag.Flag) {
		f.Hidden = !slices.Contains([]string{"listen", "disk", "join", "token", "memory", "rack", "roles"}, f.Name)
		if f.Name != "config" { // the service reads only the default file
			cmd.Flags().AddFlag(f)
		}
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the file and change nothing")
	return cmd
}

// setupConfig checks the settings that were given as flags, and returns them with the text of their file.
func setupConfig(flags *pflag.FlagSet) (*server.Config, []byte, error) {
	if !flags.Changed("listen") {
		return nil, nil, client.Usagef("--listen is required: the address at which other machines reach this one")
	}
	if flags.Changed("token") && !flags.Changed("join") {
		return nil, nil, client.Usagef("--token needs --join, the address of a server of that cluster")
	}
	if err := completeAddresses(flags); err != nil {
		return nil, nil, err
	}
	cfg, err := server.LoadConfig(flags, []string{"ATOLL_CONFIG=" + os.DevNull})
	if err == nil {
		err = cfg.CheckStart()
	}
	if err != nil {
		return nil, nil, err
	}
	values := map[string]any{}
	for _, s := range cfg.Settings() {
		f := flags.Lookup(s.Key)
		list, isList := f.Value.(pflag.SliceValue)
		switch {
		case !f.Changed:
		case s.Key == "disk":
			values[s.Key] = cfg.Disks
		case isList:
			values[s.Key] = list.GetSlice()
		case filepath.IsAbs(s.Value): // the service has another working directory
			values[s.Key] = s.Value
		default:
			values[s.Key] = f.Value.String()
		}
	}
	text, err := toml.Marshal(values)
	if err != nil {
		return nil, nil, fmt.Errorf("encode the settings: %w", err)
	}
	return cfg, append([]byte(setupHeader), text...), nil
}

// completeAddresses adds the default port to --listen and --join, and moves the gateways
// whose address was not given to the host of --listen.
func completeAddresses(flags *pflag.FlagSet) error {
	for _, name := range []string{"listen", "join"} {
		addr := flags.Lookup(name).Value.String()
		if !flags.Changed(name) {
			continue
		}
		if addr == "" || strings.Contains(addr, "/") {
			return client.Usagef("--%s %q: want HOST or HOST:PORT", name, addr)
		}
		if _, _, err := net.SplitHostPort(addr); err == nil {
			continue
		}
		if err := flags.Set(name, net.JoinHostPort(strings.Trim(addr, "[]"), "7400")); err != nil {
			return err
		}
	}
	listenHost, _, err := net.SplitHostPort(flags.Lookup("listen").Value.String())
	if err != nil {
		return client.Usagef("--listen: %v", err)
	}
	for _, name := range []string{"nbd", "redis"} {
		if f := flags.Lookup(name); !f.Changed {
			_, port, _ := strings.Cut(f.DefValue, ":")
			if err := flags.Set(name, net.JoinHostPort(listenHost, port)); err != nil {
				return err
			}
		}
	}
	return nil
}

// service is this machine's server under systemd.
type service struct {
	configPath  string
	defaultData string
	run         func(ctx context.Context, program string, args ...string) (output string, err error)
	check       func(*server.Config) error
	out         io.Writer
}

// setUp gives the service its configuration and starts it. Repeating it changes nothing.
func (s service) setUp(ctx context.Context, cfg *server.Config, text []byte) error {
	if state, err := s.run(ctx, "systemctl", "show", "--property=LoadState", "--value", serviceUnit); err != nil {
		return api.WithHint(fmt.Errorf("systemd is not available: %v: %w", err, atoll.ErrUnsupported),
			`save the output of --dry-run as `+s.configPath+`, and have your service manager run "atoll server"`)
	} else if state != "loaded" {
		return api.WithHint(fmt.Errorf("the systemd unit %s is %s: %w", serviceUnit, state, atoll.ErrNotExist),
			`install Atoll's package, or run "make install"`)
	}
	if err := s.writeConfig(cfg, text); err != nil {
		return err
	}
	if err := s.start(ctx); err != nil {
		return err
	}
	if _, err := s.run(ctx, "systemctl", "enable", serviceUnit); err != nil {
		return fmt.Errorf("the server runs, but will not start at boot: %w", err)
	}
	fmt.Fprintf(s.out, "the server is ready at %s and starts at boot; its settings are in %s\n", cfg.Listen, s.configPath)
	return nil
}

// writeConfig replaces only a file that setup wrote, and only until the server belongs to a cluster: from then on,
// other disks or another data directory would hide its data.
func (s service) writeConfig(cfg *server.Config, text []byte) error {
	old, err := os.ReadFile(s.configPath)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("read configuration: %w", err)
	}
	if bytes.Equal(old, text) {
		return nil
	}
	edit := "change the settings in " + s.configPath + `, then run "systemctl enable atoll" and "systemctl restart atoll"`
	var former struct{ Data string }
	if len(old) > 0 && (!bytes.HasPrefix(old, []byte(setupHeader)) || toml.Unmarshal(old, &former) != nil) {
		return api.WithHint(fmt.Errorf("%s was written by hand: %w", s.configPath, atoll.ErrExist), edit)
	}
	if former.Data == "" {
		former.Data = s.defaultData
	}
	for _, dir := range []string{former.Data, cfg.Data} {
		if _, err := os.Stat(filepath.Join(dir, member.RecordFile)); err == nil {
			return api.WithHint(fmt.Errorf("this machine's server already belongs to a cluster, with its data in %s: %w", dir, atoll.ErrExist), edit)
		}
	}
	if err := s.check(cfg); err != nil {
		return err
	}
	if err = os.MkdirAll(filepath.Dir(s.configPath), 0o755); err == nil {
		err = host.WriteFile(s.configPath, text)
	}
	if err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// start returns when the server is ready, or with the server's own error. It stops a service
// that would retry for ever, unless that was enabled before.
func (s service) start(ctx context.Context) error {
	since := fmt.Sprintf("--since=@%.6f", float64(time.Now().UnixMicro())/1e6)
	_, err := s.run(ctx, "systemctl", "start", serviceUnit)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	ctx = context.WithoutCancel(ctx)
	var stopErr error
	if state, _ := s.run(ctx, "systemctl", "is-enabled", serviceUnit); state != "enabled" {
		_, stopErr = s.run(ctx, "systemctl", "stop", serviceUnit)
	}
	_, _ = s.run(ctx, "journalctl", "--sync") // the log only improves the message
	if log, logErr := s.run(ctx, "journalctl", "--quiet", "--identifier=atoll", since, "--output=cat"); logErr == nil {
		if _, cause, found := strings.Cut("\n"+log, "\natoll server: "); found && !errors.Is(err, context.Canceled) {
			cause, _, _ = strings.Cut(cause, "\n")
			err = errors.New(cause)
		}
	}
	return api.WithHint(errors.Join(fmt.Errorf("the server did not start: %w", err), stopErr),
		"fix the cause and run this command again, or change "+s.configPath+` if the server has joined already; "journalctl -u atoll" has the server's log`)
}

func runSystemdTool(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, systemdTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, text)
	}
	return text, nil
}
