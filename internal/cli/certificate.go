package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// certificateCommand is about who can show a certificate of the cluster.
func (a *App) certificateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "certificate",
		Aliases: []string{"cert"},
		Short:   "List certificates of servers and users, and revoke them",
		GroupID: "run",
	}
	cmd.AddCommand(&cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List whose certificates there are",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ListCertificates(ctx, connect.NewRequest(&atollv1.ListCertificatesRequest{}))
				if err != nil {
					return err
				}
				return showList(a, r.Msg, r.Msg.Certificates, func() { a.printCertificates(r.Msg.Certificates, r.Msg.Authorities...) })
			})
		},
	})
	revoke := &cobra.Command{
		Use:   "revoke SERVER|user/NAME",
		Short: "Make the certificates of a server or a user void",
		Long: `Make all certificates void that a server or a user has. All servers end the
connections that came in with them, and refuse them from then on. Do so when a
machine, a disk or a key was stolen or given away.

A server must be no controller and have no storage nodes any more; to have it
back, start it with a new data directory and a new join token. Addresses of
volumes with a key ("atoll volume url") have to be made anew afterwards. A
user may get a new certificate at once.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll certificate revoke host3\n  atoll certificate revoke user/alice",
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				q := &atollv1.RevokeCertificateRequest{Server: args[0]}
				if name, is := strings.CutPrefix(args[0], "user/"); is {
					q = &atollv1.RevokeCertificateRequest{Name: name}
				}
				r, err := c.Members.RevokeCertificate(ctx, connect.NewRequest(q))
				if err != nil {
					return err
				}
				return a.show(r.Msg, func() { a.printCertificates([]*atollv1.Certificate{r.Msg}) })
			})
		},
	}
	cmd.AddCommand(revoke, a.authorityCommand(), a.replaceAuthorityCommand())
	return cmd
}

func (a *App) authorityCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "authority",
		Short: "Print whose certificates the servers show, for --ca-file",
		Long: `Print the certificate of the cluster's authority (PEM), by which clients know its
servers; while it is being replaced, those of the old and the new one.`,
		Args:    cobra.NoArgs,
		Example: "  atoll certificate authority > ca.pem\n  atoll --server https://host1:7400 --ca-file ca.pem --user alice status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ListCertificates(ctx, connect.NewRequest(&atollv1.ListCertificatesRequest{}))
				if err != nil {
					return err
				}
				return a.show(r.Msg, func() {
					for _, one := range r.Msg.Authorities {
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
		Short: "Have a new authority take the place of the cluster's",
		Long: `Make a new certificate authority for the cluster, since the old one expires or its
key may be known to others. Servers learn of it and get certificates of it by
themselves, while everything goes on. "atoll certificate ls" shows how far it is;
it waits for servers that are away.

Until --after has passed the old one goes on. In that time give clients outside
the cluster what they will need: users new certificates ("atoll user
certificate"), programs that know servers by a file the new one ("atoll
certificate authority"). Afterwards copy the servers' credential files anew where
you use them on other machines, and back up the metadata ("atoll cluster
backup"): older backups hold the old authority.

With --leaked it happens at once, and connections that were made with
certificates of the old authority end. Call it again to change --after.`,
		Args:    cobra.NoArgs,
		Example: "  atoll certificate replace-authority\n  atoll certificate replace-authority --leaked",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if leaked && !cmd.Flags().Changed("after") {
				after = 0
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ReplaceAuthority(ctx, connect.NewRequest(&atollv1.ReplaceAuthorityRequest{After: durationpb.New(after), Leaked: leaked}))
				if err != nil {
					return err
				}
				return a.show(r.Msg, func() { a.printCertificates(nil, r.Msg.Authorities...) })
			})
		},
	}
	cmd.Flags().DurationVar(&after, "after", 30*24*time.Hour, "how long the old one goes on")
	cmd.Flags().BoolVar(&leaked, "leaked", false, "the old one's key is in wrong hands: do it now, and end connections made with it")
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
			state += ", waits for " + strings.Join(one.Waits, ", ")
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
	a.table([]string{"NAME", "HOST", "STATE", "UNTIL"}, rows)
}
