package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// certificateCommand is about who can show a certificate of the cluster.
func (a *App) certificateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "certificate",
		Aliases: []string{"cert"},
		Short:   "List and revoke certificates, and rotate the cluster's CA",
		GroupID: "run",
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "ls",
		Short: "List the certificates of servers and users",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ListCertificates(ctx, &atollv1.ListCertificatesRequest{})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Certificates, func() { a.printCertificates(r.Certificates, r.Authorities...) })
			})
		},
	})
	revoke := &cobra.Command{
		Use:     "revoke SERVER|user/NAME",
		Aliases: []string{"rm"},
		Short:   "Revoke all certificates of a server or user",
		Long: `Revoke all certificates of a server or user. Every server closes the connections
that used them and refuses new ones. Use it when a machine, disk or key was
stolen or decommissioned.

Before you revoke a server, remove its controller role and its storage nodes. To
bring it back, start it with a new data directory and a new join token. Volume
URLs that contain a key ("atoll volume url") must be generated again afterwards.
A user can be issued a new certificate immediately.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll certificate revoke host3\n  atoll certificate revoke user/alice",
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				q := &atollv1.RevokeCertificateRequest{Server: args[0]}
				if name, is := strings.CutPrefix(args[0], "user/"); is {
					q = &atollv1.RevokeCertificateRequest{Name: name}
				}
				r, err := c.Members.RevokeCertificate(ctx, q)
				if err != nil {
					return err
				}
				return a.Show(r, func() { a.printCertificates([]*atollv1.Certificate{r}) })
			})
		},
	}
	cmd.AddCommand(revoke, a.authorityCommand(), a.replaceAuthorityCommand())
	return cmd
}

func (a *App) authorityCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "authority",
		Short: "Print the cluster's CA certificate, for --ca-file",
		Long: `Print the certificate (PEM) of the cluster's certificate authority (CA), which
clients use to verify servers. During a CA rotation, both the old and the new
certificate are printed.`,
		Args:    cobra.NoArgs,
		Example: "  atoll certificate authority > ca.pem\n  atoll --server https://host1:7400 --ca-file ca.pem --user alice status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ListCertificates(ctx, &atollv1.ListCertificatesRequest{})
				if err != nil {
					return err
				}
				return a.Show(r, func() {
					for _, one := range r.Authorities {
						fmt.Fprint(a.Out, one.Certificate)
					}
				})
			})
		},
	}
}

func (a *App) replaceAuthorityCommand() *cobra.Command {
	var after time.Duration
	var leaked bool
	cmd := &cobra.Command{
		Use:   "replace-authority",
		Short: "Rotate the cluster's certificate authority (CA)",
		Long: `Create a new certificate authority (CA) for the cluster, because the old one is
expiring or its key may be compromised. Servers obtain certificates from the new
CA automatically, without interrupting service. "atoll certificate ls" shows the
progress; the rotation waits for servers that are down.

The old CA stays valid until --after has passed. In that time, issue new user
certificates ("atoll user certificate") and distribute the new CA certificate
("atoll certificate authority"). Afterwards, copy the servers' credential files
again to the machines that use them, and back up the metadata ("atoll cluster
backup"): older backups contain the old CA.

With --leaked the rotation is immediate, and connections that used certificates
of the old CA are closed. Run the command again to change --after.`,
		Args:    cobra.NoArgs,
		Example: "  atoll certificate replace-authority\n  atoll certificate replace-authority --leaked",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if leaked && !cmd.Flags().Changed("after") {
				after = 0
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ReplaceAuthority(ctx, &atollv1.ReplaceAuthorityRequest{After: durationpb.New(after), Leaked: leaked})
				if err != nil {
					return err
				}
				return a.Show(r, func() { a.printCertificates(nil, r.Authorities...) })
			})
		},
	}
	client.DurationVar(cmd.Flags(), &after, "after", 30*24*time.Hour, "how long the old CA stays valid")
	cmd.Flags().BoolVar(&leaked, "leaked", false, "the old CA's key is compromised: rotate immediately and close connections that rely on it")
	return cmd
}

func (a *App) printCertificates(list []*atollv1.Certificate, authorities ...*atollv1.Authority) {
	var rows [][]string
	for _, one := range authorities {
		state := one.State
		if one.From != nil {
			state += " from " + shortTime(one.From.AsTime())
		}
		if len(one.Waits) > 0 {
			state += ", waiting for " + strings.Join(one.Waits, ", ")
		}
		rows = append(rows, []string{"authority/" + one.Hash[:12], "", state, shortTime(one.Expires.AsTime())})
	}
	for _, c := range list {
		name, state := c.Server, "valid"
		if c.User != "" {
			name = "user/" + c.User
		}
		if !c.Valid {
			state = "revoked " + shortTime(c.Revoked.AsTime())
		}
		rows = append(rows, []string{name, c.Host, state, shortTime(c.Expires.AsTime())})
	}
	a.Table([]string{"NAME", "HOST", "STATE", "UNTIL"}, rows)
}
