package cli

import (
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// printRestoredCluster says what a restore has created besides media. c may be nil.
func (a *App) printRestoredCluster(c *atollv1.RestoredCluster) {
	if keys := int(c.GetAccessKeys()); keys > 0 {
		fmt.Fprintf(a.Out, "restored %s\n", api.Counted(keys, "access key", "access keys"))
	}
	for _, setting := range c.GetSettings() {
		fmt.Fprintf(a.Out, "restored the setting %s\n", client.Printable(setting))
	}
	users, directories, rules := len(c.GetUsers()), int(c.GetDirectories()), len(c.GetRules())
	if users+directories+rules == 0 {
		return
	}
	fmt.Fprintf(a.Out, "restored %s, %s and %s of cluster %.8s (%s)\n", api.Counted(users, "user", "users"),
		api.Counted(directories, "directory", "directories"), api.Counted(rules, "rule", "rules"), client.Printable(c.Id), shortTime(c.Time.AsTime()))
	for _, name := range c.Rules {
		a.Hint("paused until you run %q (not in a drill)", "atoll remote rule resume "+name)
	}
}
