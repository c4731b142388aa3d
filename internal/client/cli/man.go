package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// manCommand writes the man pages. They are made of the commands themselves, so they
// are never out of date.
func (a *App) manCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "man DIR",
		Short:   "Write the man pages of all commands into a directory",
		Example: "  atoll man /usr/local/share/man/man1",
		Args:    exactArgs(1, "a directory"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return fmt.Errorf("create directory for man pages: %v: %w", err, atoll.ErrInvalid)
			}
			n, err := writeMan(args[0], cmd.Root())
			if err == nil {
				fmt.Fprintf(a.Out, "%s written to %s\n", count(n, "page"), args[0])
			}
			return err
		},
	}
}

// writeMan writes the pages of a command and of those below it.
func writeMan(dir string, c *cobra.Command) (pages int, err error) {
	if c.Hidden || c.Name() == "help" || c.IsAdditionalHelpTopicCommand() {
		return 0, nil
	}
	c.InitDefaultHelpFlag()
	if err := os.WriteFile(filepath.Join(dir, manName(c)+".1"), manPage(c), 0o644); err != nil {
		return 0, fmt.Errorf("write man page: %v: %w", err, atoll.ErrIO)
	}
	pages = 1
	for _, sub := range c.Commands() {
		n, err := writeMan(dir, sub)
		if pages += n; err != nil {
			return pages, err
		}
	}
	return pages, nil
}

func manName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

// manPage is the page of one command in the language of man.
func manPage(c *cobra.Command) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, ".TH %s 1 \"\" \"atoll %s\" \"Atoll\"\n.SH NAME\n%s \\- %s\n", strings.ToUpper(roff(manName(c))), roff(c.Root().Version), roff(manName(c)), roff(c.Short))
	use := c.UseLine()
	if c.HasAvailableSubCommands() && (!c.Runnable() || c.Annotations[isGroup] != "") {
		use = c.CommandPath() + " COMMAND"
	}
	fmt.Fprintf(&b, ".SH SYNOPSIS\n%s\n", roff(use))
	if c.Long != "" {
		fmt.Fprintf(&b, ".SH DESCRIPTION\n%s\n", paragraphs(c.Long))
	}
	if c.HasAvailableSubCommands() {
		b.WriteString(".SH COMMANDS\n")
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() && sub.Name() != "help" {
				fmt.Fprintf(&b, ".TP\n.B %s\n%s\n", roff(sub.Name()), roff(sub.Short))
			}
		}
	}
	manFlags(&b, "OPTIONS", c.NonInheritedFlags())
	manFlags(&b, "OPTIONS OF ALL COMMANDS", c.InheritedFlags())
	if c.Example != "" {
		fmt.Fprintf(&b, ".SH EXAMPLES\n.nf\n%s\n.fi\n", roff(c.Example))
	}
	if c.HasParent() {
		fmt.Fprintf(&b, ".SH SEE ALSO\n.BR %s (1)\n", roff(manName(c.Parent())))
	}
	return b.Bytes()
}

func manFlags(b *bytes.Buffer, title string, flags *pflag.FlagSet) {
	if !flags.HasAvailableFlags() {
		return
	}
	fmt.Fprintf(b, ".SH %s\n", title)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		name, usage := pflag.UnquoteUsage(f)
		text := "--" + f.Name
		if f.Shorthand != "" {
			text = "-" + f.Shorthand + ", " + text
		}
		if name != "" {
			text += " " + name
		}
		fmt.Fprintf(b, ".TP\n.B %s\n%s\n", roff(text), roff(usage))
	})
}

// paragraphs sets text, of which indented lines are shown as they are.
func paragraphs(text string) string {
	var out []string
	asIs := false
	for _, l := range strings.Split(text, "\n") {
		switch indented := strings.HasPrefix(l, " "); {
		case l == "" && !asIs:
			l = ".PP"
		case indented && !asIs:
			asIs, l = true, ".nf\n"+roff(l)
		case !indented && l != "" && asIs:
			asIs, l = false, ".fi\n"+roff(l)
		default:
			l = roff(l)
		}
		out = append(out, l)
	}
	if asIs {
		out = append(out, ".fi")
	}
	return strings.Join(out, "\n")
}

// roff escapes text for man.
func roff(text string) string {
	lines := strings.Split(strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(text), "\n")
	for i, l := range lines {
		if strings.HasPrefix(l, ".") || strings.HasPrefix(l, "'") {
			lines[i] = `\&` + l
		}
	}
	return strings.Join(lines, "\n")
}
