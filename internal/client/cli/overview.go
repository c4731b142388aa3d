package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// addOverview makes the help of root one screen with the commands that everybody needs, and adds the
// topic "commands" with all of them.
func addOverview(root *cobra.Command) {
	full := root.HelpFunc()
	topic := &cobra.Command{Use: "commands", Short: "All commands and the global flags", Long: "List all commands by topic, and the flags that every command takes."}
	root.AddCommand(topic)
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		switch cmd {
		case root:
			fmt.Fprint(cmd.OutOrStdout(), overview(root))
		case topic:
			root.InitDefaultVersionFlag()
			full(root, args)
		default:
			full(cmd, args)
		}
	})
}

// overview is the text of "atoll --help".
func overview(root *cobra.Command) string {
	var b strings.Builder
	list := func(names ...string) {
		for _, name := range names {
			if c, _, err := root.Find([]string{name}); err == nil && c != root {
				fmt.Fprintf(&b, "  %-9s %s\n", name, c.Short)
			}
		}
	}
	b.WriteString(`Atoll stores block volumes, file systems, S3 buckets and Redis databases (media)
on replicated disks, with snapshots (versions) and clones. Try: atoll demo

Usage: atoll COMMAND [NAME[@VERSION]] [flags]
`)
	list("server", "status", "volume", "fs", "db", "s3")
	b.WriteString("\nFor a medium of any kind:\n")
	list("ls", "info", "snapshot", "versions", "restore", "clone", "rm")
	b.WriteString(`
atoll help commands    the rest (cp, mount, remote, node, user, ...) and flags
atoll COMMAND --help   details and examples
`)
	return b.String()
}
