//go:build linux

package main

import (
	"net"
	"os"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/csi/credential"
)

// csiCredentialCommand is "atoll csi credential", which only the Helm chart runs.
func csiCredentialCommand(app *cli.App) *cobra.Command {
	var keeper credential.Keeper
	var secret string
	cmd := &cobra.Command{
		Use:    "credential USER",
		Short:  "Keep the driver's user and a Kubernetes Secret in agreement",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
			if host == "" || port == "" {
				return client.Usagef("this command runs only in a pod: KUBERNETES_SERVICE_HOST and _PORT are not set")
			}
			keeper.User = args[0]
			if keeper.Secret, err = credential.OpenSecret(net.JoinHostPort(host, port), credential.AccountDir, secret); err != nil {
				return err
			}
			if keeper.Log, err = newLogger("info", "text"); err != nil {
				return err
			}
			if keeper.Cluster, err = app.Dial(); err != nil {
				return err
			}
			defer keeper.Cluster.Close()
			keeper.Run(cmd.Context())
			return nil
		},
	}
	cmd.Flags().StringVar(&keeper.Directory, "directory", "kubernetes", "the only directory that the user can use")
	cmd.Flags().StringVar(&secret, "secret", "atoll-driver", "Secret in the pod's namespace")
	return cmd
}
