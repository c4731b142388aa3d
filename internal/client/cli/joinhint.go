package cli

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// joinHint says how to use a join token at the answering server, and whether other machines can.
func joinHint(ctx context.Context, c *api.Client) string {
	address := "ADDRESS"
	if status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{}); err == nil { // The token is valid even if this fails.
		for _, p := range status.Processes {
			if p.Answering && p.Api != "" {
				address = p.Api
			}
		}
	}
	hint := "use it with: atoll server --join " + address + " --token TOKEN"
	if atoll.Loopback(address) {
		hint += "\nthis server listens on loopback, so other machines cannot join it; for them,\nrestart it with --listen ADDRESS:7400, an address of this machine that they reach"
	} else {
		hint += "\nor, for a service: atoll setup --listen ITS-ADDRESS --join " + address + " --token TOKEN"
	}
	return hint
}
