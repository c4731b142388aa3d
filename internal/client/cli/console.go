package cli

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// consoleCommand is "atoll console".
func (a *App) consoleCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "console",
		Short:   "Print a login URL for the web console",
		GroupID: "look",
		Long: `Print a URL that opens the web console and logs in as root. It can be used once,
within ten minutes. Other users open the server's address and log in with their
name and password.`,
		Example: `  atoll console`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				url, end, err := ConsoleURL(ctx, c)
				if err != nil {
					return err
				}
				if a.Output != "table" {
					return a.Plain(map[string]any{"url": url, "expires": end.UTC()})
				}
				fmt.Fprintln(a.Out, url)
				a.Hint("valid for one login, until %s", end.Local().Format(time.TimeOnly))
				return nil
			})
		},
	}
}

// ConsoleURL returns an address that opens the console of the client's server as root,
// once, and when it ends. Only root gets one.
func ConsoleURL(ctx context.Context, c *api.Client) (url string, end time.Time, err error) {
	code, err := c.ConsoleCode(ctx)
	if err != nil {
		return "", end, err
	}
	st, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	if err != nil {
		return "", end, err
	}
	for _, p := range st.Processes {
		if !p.Answering || p.Api == "" {
			continue
		}
		scheme := "https"
		if host, _, err := net.SplitHostPort(p.Api); err == nil && !code.TLS {
			if atoll.Loopback(host) {
				scheme = "http"
			}
		}
		return scheme + "://" + p.Api + "/#login=" + code.Code, code.Expires, nil
	}
	return "", end, fmt.Errorf("the server did not report its address: %w", atoll.ErrUnavailable)
}
