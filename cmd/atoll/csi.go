//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/csi"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// csiFlags are the flags of "atoll csi".
type csiFlags struct {
	options             csi.Options
	node                nodeFlags
	services            []string
	directory, nodeID   string
	logLevel, logFormat string
}

// csiCommand is "atoll csi".
func csiCommand(app *cli.App) *cobra.Command {
	var f csiFlags
	cmd := &cobra.Command{
		Use:     "csi",
		Short:   "Run the CSI driver for Kubernetes",
		GroupID: "run",
		Long: `Run the Container Storage Interface driver ` + driver.Name + `. It provides
volumes as block devices, ext4 or XFS, and file systems that nodes share.

One process for each Kubernetes cluster runs the controller service, and one on
each node the node service. Both log in as a user that is limited to the
driver's directory: "atoll user add kubernetes --directory kubernetes".`,
		Example: `  atoll csi --services controller --server https://storage1:7400 \
      --ca-file ca.crt --user kubernetes --password-file password`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), app) },
	}
	cmd.PersistentFlags().StringVar(&f.options.Endpoint, "endpoint", "/csi/csi.sock", "path of the driver's Unix socket")
	flags := cmd.Flags()
	flags.StringSliceVar(&f.services, "services", []string{"controller", "node"}, "services to run: controller, node or both")
	flags.StringVar(&f.directory, "directory", "kubernetes", "directory of the cluster that holds the claims' media")
	flags.StringVar(&f.nodeID, "node-id", "", "name of this Kubernetes node; default: the host name")
	flags.StringVar(&f.options.RegistrationDir, "registration-dir", "", "kubelet's plugins_registry directory, to register the node service there")
	flags.StringVar(&f.options.KubeletEndpoint, "kubelet-endpoint", "", "path of --endpoint as kubelet sees it; default: the same")
	client.DurationVar(flags, &f.options.CallTimeout, "call-timeout", 2*time.Minute, "longest time for a call")
	flags.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	flags.StringVar(&f.logFormat, "log-format", "text", "text or json")
	f.node.add(app, cmd)
	cmd.AddCommand(csiCredentialCommand(app))
	cmd.AddCommand(&cobra.Command{
		Use:   "probe",
		Short: "Check that the driver answers on its socket",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), app.Timeout)
			defer cancel()
			return csi.Probe(ctx, f.options.Endpoint)
		},
	})
	return cmd
}

func (f *csiFlags) check() error {
	unknown := func(service string) bool { return service != "controller" && service != "node" }
	switch {
	case len(f.services) == 0 || slices.ContainsFunc(f.services, unknown):
		return client.Usagef("--services %q: want controller, node or both", strings.Join(f.services, ","))
	case f.options.RegistrationDir != "" && !slices.Contains(f.services, "node"):
		return client.Usagef("--registration-dir needs the node service")
	case f.options.CallTimeout <= 0:
		return client.Usagef("--call-timeout: want more than 0")
	case f.logFormat != "text" && f.logFormat != "json":
		return client.Usagef("--log-format %q: want text or json", f.logFormat)
	}
	if err := catalog.ValidateName(f.directory); err != nil {
		return fmt.Errorf("--directory: %w", err)
	}
	return nil
}

// credentialPoll is how often the driver checks whether its credential has changed.
const credentialPoll = 2 * time.Second

// discoverWait is how long the driver's start waits for the list of servers.
const discoverWait = 5 * time.Second

func (f *csiFlags) run(ctx context.Context, app *cli.App) (err error) {
	if err := f.check(); err != nil {
		return err
	}
	o := f.options
	o.Controller, o.Version = slices.Contains(f.services, "controller"), buildVersion()
	if o.Log, err = newLogger(f.logLevel, f.logFormat); err != nil {
		return err
	}
	o.Cluster = &driver.Cluster{Directory: f.directory}
	if o.Cluster.API, err = app.Dial(); err != nil {
		return err
	}
	defer o.Cluster.API.Close()
	discovery, cancel := context.WithTimeout(ctx, discoverWait)
	_ = o.Cluster.API.Discover(discovery) // After an error, the client asks again by itself.
	cancel()
	_, login, err := app.CopyLogin()
	if err != nil {
		return err
	}
	if slices.Contains(f.services, "node") {
		if f.nodeID == "" {
			if f.nodeID, err = os.Hostname(); err != nil {
				return fmt.Errorf("find the host name for --node-id: %w", err)
			}
		}
		node, closer, failed := f.node.start(app, o.Cluster, f.nodeID, o.Log)
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, closer.Close()) }()
		o.Node = node
	}
	server, err := csi.Start(o)
	if err != nil {
		return err
	}
	defer server.Close()
	o.Log.Info("driver started", "endpoint", o.Endpoint, "services", strings.Join(f.services, ","), "directory", f.directory, "version", o.Version)
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-server.Failed():
			return err
		case <-time.After(credentialPoll):
		}
		if _, now, err := app.CopyLogin(); err == nil && !maps.EqualFunc(login, now, bytes.Equal) {
			return fmt.Errorf("the password or the CA has changed; exiting, to be restarted with the new one: %w", atoll.ErrUnavailable)
		}
	}
}
