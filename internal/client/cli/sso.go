package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) ssoCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "sso", Short: "Set up single sign-on by OpenID Connect", GroupID: "run"}
	cmd.AddCommand(a.ssoSet(), a.ssoShow(), a.ssoLogout(), a.ssoRemove())
	return cmd
}

func (a *App) ssoSet() *cobra.Command {
	var newSecret, allowNoRefresh bool
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Set the identity provider, or change its settings",
		Long: `Set the identity provider, or change only the settings that are named. For a new
issuer, client ID or CA, the client secret is prompted for, or read from the
first line of standard input, and tried at the provider. Repeat a flag to give
several values, which replace the former ones. An empty value empties a list or
restores a default.`,
		Example: `  atoll sso set --issuer https://id.example.com/realms/team --client-id atoll \
    --console-url https://storage.example.com:7400 --admins ops --users staff
  atoll sso set --recheck 1m --grace 4h`,
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.String("issuer", "", "the provider's issuer URL")
	f.String("client-id", "", "the cluster's client ID at the provider")
	f.BoolVar(&newSecret, "new-secret", false, "ask for the client secret again")
	f.StringArray("console-url", nil, "an address at which browsers reach the console; terminals use the first")
	f.StringArray("admins", nil, "a group whose members are administrators")
	f.StringArray("users", nil, "a group whose members are users")
	f.StringArray("viewers", nil, "a group whose members are viewers")
	f.String("groups-claim", "", "the claim with a person's groups; dots lead into objects (default groups)")
	f.String("name-claim", "", "the claim that names a new user (default preferred_username)")
	f.StringArray("scope", nil, "a scope to ask for besides openid (default profile, email and offline_access)")
	f.String("provider-ca", "", "file with the CA certificates (PEM) of the provider, in place of the system's")
	f.String("label", "", "the provider's name on the login page (default: its host)")
	f.BoolVar(&allowNoRefresh, "allow-no-refresh", false, "accept sign-ins without a refresh token; a removed person then stays for --grace")
	var recheck, grace, loginLife time.Duration
	client.DurationVar(f, &recheck, "recheck", 0, "how often the provider is asked about each user (default 5m)")
	client.DurationVar(f, &grace, "grace", 0, "how long a user works without the provider's answer (default 24h)")
	client.DurationVar(f, &loginLife, "login-life", 0, `how long a sign-in and its password last (default 30d)`)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			old, err := c.SignOn.GetIdentityProvider(ctx, &atollv1.GetIdentityProviderRequest{})
			if errors.Is(err, atoll.ErrNotExist) {
				old, err = &atollv1.IdentityProvider{}, nil
			}
			if err != nil {
				return err
			}
			p := proto.CloneOf(old)
			if err := applyProviderFlags(f, p); err != nil {
				return err
			}
			for name, d := range map[string]struct {
				field **durationpb.Duration
				value time.Duration
			}{"recheck": {&p.Recheck, recheck}, "grace": {&p.Grace, grace}, "login-life": {&p.LoginLife, loginLife}} {
				if f.Changed(name) {
					*d.field = durationpb.New(d.value)
				}
			}
			if f.Changed("allow-no-refresh") {
				p.AllowNoRefresh = allowNoRefresh
			}
			if p.Issuer == "" || p.ClientId == "" || len(p.ConsoleUrls) == 0 {
				return client.Usagef("an identity provider needs --issuer, --client-id and --console-url")
			}
			request := &atollv1.SetIdentityProviderRequest{Provider: p}
			if newSecret || p.Issuer != old.Issuer || p.ClientId != old.ClientId || p.Ca != old.Ca {
				if request.ClientSecret, err = a.askPassword("client secret"); err != nil {
					return err
				}
			}
			if p, err = c.SignOn.SetIdentityProvider(ctx, request); err != nil {
				return err
			}
			return a.showProvider(p)
		})
	}
	return cmd
}

// applyProviderFlags copies the texts and lists that were given into p.
func applyProviderFlags(f *pflag.FlagSet, p *atollv1.IdentityProvider) (err error) {
	for name, field := range map[string]*string{
		"issuer": &p.Issuer, "client-id": &p.ClientId, "groups-claim": &p.GroupsClaim, "name-claim": &p.NameClaim, "label": &p.Label, "provider-ca": &p.Ca,
	} {
		if f.Changed(name) {
			*field = f.Lookup(name).Value.String()
		}
	}
	for name, field := range map[string]*[]string{"console-url": &p.ConsoleUrls, "admins": &p.Admins, "users": &p.Users, "viewers": &p.Viewers, "scope": &p.Scopes} {
		if list, ok := f.Lookup(name).Value.(pflag.SliceValue); ok && f.Changed(name) {
			*field = slices.DeleteFunc(list.GetSlice(), func(value string) bool { return value == "" })
		}
	}
	if f.Changed("provider-ca") && p.Ca != "" {
		if p.Ca, err = textfile.Read(p.Ca); err != nil {
			return fmt.Errorf("read the provider's CA: %v: %w", err, atoll.ErrInvalid)
		}
	}
	return nil
}

func (a *App) showProvider(p *atollv1.IdentityProvider) error {
	list := func(values []string) string { return cmp.Or(strings.Join(values, ", "), "-") }
	return a.Show(p, func() {
		a.Table([]string{"SETTING", "VALUE"}, [][]string{
			{"issuer", p.Issuer}, {"client-id", p.ClientId}, {"redirect URIs", list(p.RedirectUris)},
			{"admins", list(p.Admins)}, {"users", list(p.Users)}, {"viewers", list(p.Viewers)},
			{"groups-claim", p.GroupsClaim}, {"name-claim", p.NameClaim}, {"scope", list(p.Scopes)},
			{"provider-ca", map[bool]string{true: "set", false: "the system's"}[p.Ca != ""]}, {"label", cmp.Or(p.Label, "-")},
			{"recheck", atoll.FormatDuration(p.Recheck.AsDuration())}, {"grace", atoll.FormatDuration(p.Grace.AsDuration())},
			{"login-life", atoll.FormatDuration(p.LoginLife.AsDuration())}, {"allow-no-refresh", yesNo(p.AllowNoRefresh)},
		})
	})
}

func (a *App) ssoShow() *cobra.Command {
	return &cobra.Command{
		Use:     "show",
		Aliases: []string{"ls"},
		Short:   "Show the identity provider's settings, without its secret",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				p, err := c.SignOn.GetIdentityProvider(ctx, &atollv1.GetIdentityProviderRequest{})
				if err != nil {
					return err
				}
				return a.showProvider(p)
			})
		},
	}
}

func (a *App) ssoLogout() *cobra.Command {
	return &cobra.Command{
		Use:   "logout NAME",
		Short: "End all logins, console sessions and mounts of a user",
		Args:  exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.SignOn.EndLogins(ctx, &atollv1.EndLoginsRequest{User: args[0]})
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "%s is signed out\n", args[0]) })
			})
		},
	}
}

func (a *App) ssoRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "rm",
		Short: "Turn single sign-on off, which suspends its users",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.SignOn.RemoveIdentityProvider(ctx, &atollv1.RemoveIdentityProviderRequest{})
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintln(a.Out, "single sign-on is off") })
			})
		},
	}
}

// hintSignOn adds what the table of users does not show of single sign-on.
func (a *App) hintSignOn(u *atollv1.User) {
	if why := u.SignOn.GetSuspended(); why != "" {
		a.Hint("%s is suspended, because %s", u.Name, why)
	}
}

// passwordColumn says how a user logs in.
func passwordColumn(u *atollv1.User) string {
	if u.SignOn != nil {
		return "sso"
	}
	return yesNo(u.HasPassword)
}
