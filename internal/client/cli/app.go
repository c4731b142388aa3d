package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli/client"
)

// App is one run of the command line. The native commands are its methods.
type App struct {
	client.App
	Build Build

	// completeTime replaces defaultCompleteTime if it is not zero.
	completeTime time.Duration
}

// New returns the command tree with the native client commands. The caller adds those
// that run a server, and the front ends for rbd and Curve.
func New(app *App, version string) *cobra.Command {
	root := &cobra.Command{
		Use:   "atoll",
		Short: "Distributed storage for volumes, file systems, S3 buckets and databases",
		Long: `Atoll stores block volumes, file systems and Redis databases (together: media)
on replicated storage nodes, with snapshots (versions) and clones. A file system
can also be an S3 bucket. One binary is both server and client. Start with
"atoll demo", or run "atoll server" and then "atoll volume create",
"atoll fs create" or "redis-cli -p 6380".`,
		Version:       version,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetUsageTemplate(usageTemplate(root.UsageTemplate()))
	useShortBoolFlags(root)
	root.SetVersionTemplate("atoll {{.Version}}\n")
	root.SetIn(app.In)
	root.SetOut(app.Out)
	root.SetErr(app.Err)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return client.UsageError{Err: fmt.Errorf("%w; see \"%s --help\"", err, cmd.CommandPath())}
	})
	app.AddFlags(root)
	root.AddGroup(&cobra.Group{ID: groupKinds, Title: "Kinds of media:"}, &cobra.Group{ID: groupMedia, Title: "Media of any kind:"},
		&cobra.Group{ID: groupVersions, Title: "Versions and clones:"}, &cobra.Group{ID: "use", Title: "Files, users and other tools:"},
		&cobra.Group{ID: "run", Title: "Servers and setup:"}, &cobra.Group{ID: "look", Title: "Monitoring and maintenance:"})
	root.AddCommand(app.volumeCommand(), app.fsCommand(), app.dbCommand(), app.nodeCommand(), app.statusCommand(), app.doctorCommand(),
		app.configCommand(), app.tokenCommand(), app.certificateCommand(), app.userCommand(), app.taskCommand(), client.ExitCodesHelp())
	root.AddCommand(app.hostCommand(), app.controllerCommand(), app.topCommand(), app.eventsCommand(), app.supportCommand())
	root.AddCommand(app.copyCommand(), app.consoleCommand(), app.moveCommand())
	root.AddCommand(app.verifyCommand())
	root.AddCommand(app.encryptionCommand())
	root.AddCommand(app.mirrorCommand())
	root.AddCommand(app.remoteCommand())
	root.AddCommand(app.s3Command())
	root.AddCommand(app.ssoCommand(), app.loginCommand(), app.logoutCommand())
	root.AddCommand(app.treeCommands()...)
	root.AddCommand(app.mediaCommands()...)
	root.AddCommand(app.mountCommands()...)
	root.AddCommand(app.pythonCommand(), app.manCommand(), app.versionCommand())
	addSynonyms(root)
	addOverview(root)
	fit(root)
	return root
}

// fit breaks the lines of help texts anew where words that were put in for others have
// made them too long.
func fit(c *cobra.Command) {
	for _, sub := range c.Commands() {
		fit(sub)
	}
	parts := strings.Split(c.Long, "\n\n")
	for i, p := range parts {
		if !slices.ContainsFunc(strings.Split(p, "\n"), func(l string) bool { return utf8.RuneCountInString(l) > client.Columns }) {
			continue
		}
		var b strings.Builder
		at := 0
		for _, w := range strings.Fields(p) {
			n := utf8.RuneCountInString(w)
			switch {
			case at == 0:
			case at+1+n > client.Columns:
				b.WriteByte('\n')
				at = 0
			default:
				b.WriteByte(' ')
				at++
			}
			b.WriteString(w)
			at += n
		}
		parts[i] = b.String()
	}
	c.Long = strings.Join(parts, "\n\n")
}

// Run executes the command and returns the exit code; it has printed the error.
func Run(ctx context.Context, app *App, root *cobra.Command, args []string) int {
	root.SetArgs(args)
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd(args...)
	strictHelp(root)
	strict(root)
	if slices.Contains(args, cobra.ShellCompRequestCmd) || slices.Contains(args, cobra.ShellCompNoDescRequestCmd) {
		completeFlags(root) // it takes longer than most commands
	}
	cmd, err := checkRepeatedFlags(root, args)
	if err == nil {
		cmd, err = root.ExecuteContextC(ctx)
	}
	if err == nil {
		return client.ExitOK
	}
	app.PrintError(cmd, err)
	return client.ExitCode(err)
}

// strict makes every group of commands refuse a word that is none of them (by
// itself cobra would print the group's help and succeed), and wrong arguments
// and flags without effect wrong usage.
func strict(c *cobra.Command) {
	for _, sub := range c.Commands() {
		strict(sub)
	}
	c.PreRunE = checkFlags
	if check := c.Args; check != nil {
		c.Args = func(c *cobra.Command, args []string) error {
			if err := check(c, args); err != nil {
				return usageArgs(c, args, err)
			}
			return nil
		}
	}
	if c.HasSubCommands() && !c.Runnable() {
		c.SuggestionsMinimumDistance, c.DisableFlagsInUseLine = 2, true
		c.Annotations = map[string]string{isGroup: "yes"}
		c.Args = cobra.ArbitraryArgs
		c.RunE = func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return c.Help()
			}
			return client.Usagef("unknown command %q for %q; %s", args[0], c.CommandPath(), suggestion(c, args[0]))
		}
	}
}

// usageArgs makes an error of a command's arguments one of usage.
func usageArgs(c *cobra.Command, args []string, err error) error {
	u := client.UsageError{}
	switch {
	case errors.As(err, &u):
		return err
	case len(args) > 0 && len(strings.Fields(c.Use)) == 1:
		return client.Usagef("unexpected argument %q; see \"%s --help\"", args[0], c.CommandPath())
	}
	return client.Usagef("want: %s; got %s", strings.TrimSuffix(c.UseLine(), " [flags]"), count(len(args), "argument"))
}

// strictHelp makes "help" refuse a topic that there is not.
func strictHelp(root *cobra.Command) {
	for _, c := range root.Commands() {
		if c.Name() != "help" {
			continue
		}
		c.Run = nil
		c.RunE = func(_ *cobra.Command, args []string) error {
			topic, rest, err := root.Find(args)
			if err != nil || len(rest) > 0 {
				return client.Usagef("no help on %q; \"%s --help\" lists the commands", strings.Join(args, " "), root.Name())
			}
			topic.InitDefaultHelpFlag()
			return topic.Help()
		}
	}
}

// isGroup marks commands that only have subcommands.
const isGroup = "group"

// usageTemplate is cobra's with flags wrapped to the width of a terminal, no
// useless line for groups of commands, and help topics as they are called.
func usageTemplate(text string) string {
	return strings.NewReplacer(
		"Flags.FlagUsages", "Flags.FlagUsagesWrapped "+strconv.Itoa(client.Columns),
		"{{if .Runnable}}", `{{if and .Runnable (not (index .Annotations "`+isGroup+`"))}}`,
		"{{rpad .CommandPath .CommandPathPadding}} {{.Short}}", "{{.Root.Name}} help {{.Name}}   {{.Short}}",
	).Replace(text)
}
