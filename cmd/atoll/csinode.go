//go:build linux

package main

import (
	"io"
	"log/slog"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/api/replay"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/csi/driver"
	"github.com/atollstore/atoll/internal/client/csi/node"
)

// nodeFlags are the options of "atoll csi" for its node service.
type nodeFlags struct{ options node.Options }

// add declares the flags and the helper's command.
func (f *nodeFlags) add(app *cli.App, cmd *cobra.Command) {
	flags, o := cmd.Flags(), &f.options
	flags.StringVar(&o.StateDir, "state-dir", "/var/lib/kubelet/plugins/"+driver.Name+"/state", "node: directory for the helpers' program, credential and records; the same path on the host (default: "+driver.Name+"/state in /var/lib/kubelet/plugins)")
	flags.Lookup("state-dir").DefValue = "" // The default is too wide for the help.
	flags.IntVar(&o.HostPID, "host-pid", 0, "node: run helpers in the namespaces and cgroups of this process, usually 1 (default: the plugin's own)")
	client.DurationVar(flags, &o.FenceAfter, "fence-after", 20*time.Second, "node: how long another node must be disconnected from a volume before it is fenced")
	client.DurationVar(flags, &o.IOTimeout, "io-timeout", replay.DefaultTimeout, "node: how long requests wait for an unreachable claim before they fail")
	cmd.AddCommand(csiHelperCommand(app), &cobra.Command{
		Use: "check-disk DIR HOST_DIR", Short: "Check that a server's directory is on a disk of its own", Hidden: true, Args: cobra.ExactArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			return api.WithHint(node.CheckDisk(args[0], args[1]), "mount it; for a bind mount or a plain directory, set server.checkDisks=false")
		},
	}, &cobra.Command{
		Use: "check-data-dir DIR HOST_DIR", Short: "Check that a server's data directory is not on the root disk", Hidden: true, Args: cobra.ExactArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			return api.WithHint(node.CheckBelowDisk(args[0], args[1]), "mount it; if it belongs on the root disk, set server.checkDataDir=false")
		},
	})
}

func (f *nodeFlags) start(app *cli.App, cluster *driver.Cluster, nodeID string, log *slog.Logger) (spec.NodeServer, io.Closer, error) {
	o := f.options
	if o.IOTimeout < time.Second || o.IOTimeout > cli.MaxIOTimeout {
		return nil, nil, client.Usagef("--io-timeout %v: want 1s to %v", o.IOTimeout, cli.MaxIOTimeout)
	}
	if o.FenceAfter <= 0 || o.FenceAfter > time.Minute {
		return nil, nil, client.Usagef("--fence-after %v: want more than 0 and at most 1m, since it must fit into one call", o.FenceAfter)
	}
	o.Cluster, o.NodeID, o.Log, o.HelperArgs = cluster, nodeID, log, []string{"csi", "helper", "-o", "json"}
	var err error
	if o.Env, o.Files, err = app.CopyLogin(); err != nil {
		return nil, nil, err
	}
	service, err := node.New(o)
	if err != nil {
		return nil, nil, err
	}
	return service, service, nil
}

// csiHelperCommand is a process that the node service starts on the host.
func csiHelperCommand(app *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "helper JOB", Short: "Serve or freeze one volume for the node service", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			job, err := node.BeginJob(args[0])
			if err != nil {
				return err
			}
			app.Memory = failover.NewMemory(job.Cluster)
			switch job.Kind {
			case node.JobDevice:
				return app.ServeNodeDevice(cmd, job.Name, job.VolumeID, job.NodeID, job.Timeout)
			case node.JobMount:
				return app.ServeNodeMount(cmd.Context(), &atollv1.MountRequest{Name: job.Name, Dir: job.Dir, Flags: job.Flags, ReadOnly: job.ReadOnly}, job.Timeout)
			case node.JobFreeze:
				app.Timeout = job.Timeout
				return app.HoldFrozen(cmd.Context(), []string{job.Dir})
			}
			return client.Usagef("unknown job %q", job.Kind)
		},
	}
}
