package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// configVerbs are the commands that change settings.
func (a *App) configVerbs() []*cobra.Command {
	set := func(cmd *cobra.Command, name, value, done string) error {
		return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			if _, err := c.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: name, Value: value}); err != nil {
				return err
			}
			a.Hint("%s %s", name, done)
			return nil
		})
	}
	return []*cobra.Command{addYes(&cobra.Command{
		Use:   "set SETTING VALUE",
		Short: "Change a setting at all servers, without a restart",
		Long: `Change replica-timeout, repair-after, repair-rate or log-level at all servers.
The value takes effect immediately, outlasts restarts, and overrides each
server's own setting until "atoll config unset".

min-replicas can only be set here. Writes wait while fewer replicas than that
can be written. It applies to the media without a minimum of their own, up to
their number of replicas.

max-lock caps the length of new locks, such as 90d. Without it, only
administrators may lock for more than a year. Once set, it can be raised or
unset only on a server's own machine.

webhook is a URL that gets each problem when it begins and ends. With the value
"-" it is read from standard input, which keeps it out of the shell's history.`,
		Args:    cobra.ExactArgs(2),
		Example: "  atoll config set repair-rate 50M\n  atoll config set log-level debug\n  atoll config set webhook - < url.txt",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[1] == "" {
				return client.Usagef(`the value is empty; "atoll config unset" removes one`)
			}
			if args[0] == webhookSetting {
				url, err := a.webhookURL(args[1])
				if err != nil {
					return err
				}
				return set(cmd, args[0], url, `is set; a new URL gets a test message, and "atoll status" shows if that fails`)
			}
			return set(cmd, args[0], args[1], "is "+args[1]+" at all servers")
		},
	}, "do not ask before max-lock shortens future locks"), {
		Use:     "unset SETTING",
		Aliases: []string{"rm"},
		Short:   "Let each server use its own value of a setting again",
		Args:    cobra.ExactArgs(1),
		Example: "  atoll config unset log-level",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == webhookSetting {
				return set(cmd, args[0], "", "is removed")
			}
			return set(cmd, args[0], "", "has each server's own value again")
		},
	}}
}

const webhookSetting = "webhook"

// webhookURL returns the argument, or for "-" the first line of standard input.
func (a *App) webhookURL(arg string) (string, error) {
	if arg != "-" {
		return arg, nil
	}
	line, err := textfile.ReadNewPassword(a.In)
	url := textfile.Value(line)
	if err != nil || url == "" {
		return "", client.Usagef("standard input must have only the webhook's URL")
	}
	return url, nil
}
