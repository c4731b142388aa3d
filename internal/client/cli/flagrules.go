package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/client/cli/client"
)

// flagRule refuses a command line in which a flag would have no effect.
type flagRule struct {
	flags []string // The command must have these, which a test checks.
	check func(cmd *cobra.Command, args []string) error
}

// flagRules returns the rules of each command, by its path without the program's name.
func flagRules() map[string][]flagRule {
	noLogin := refuses("is for commands that call a server", "server", "user", "password-file", "token-file", "ca-file")
	mount := []flagRule{needsArguments("read-only", "flags", "exclusive", "remount", "client", "foreground"), excludes("foreground", "remount")}
	remove := []flagRule{notForFiles("now")}
	export := []flagRule{excludes("allow-holes", "resume")} // A resumed export would not list the earlier holes.
	return map[string][]flagRule{
		"check":              {notEmpty("data"), needs("disk", "data"), needs("as", "adopt"), needs("kind", "adopt"), needs("size", "adopt")},
		"cp":                 {excludes("all", "quick")},
		"db import":          {needs("discard", "overwrite")},
		"demo":               {noLogin},
		"fs mount":           mount,
		"fs quota":           {notEmpty("uid")},
		"fs rm":              remove,
		"mirror create":      {notEmpty("into")},
		"mkdir":              {notForFiles("owner")},
		"mount":              mount,
		"python":             {excludes("env", "wheel"), needs("dir", "env", "wheel")},
		"remote restore":     {notEmpty("as", "from")},
		"remote scrub":       {excludes("now", "off")},
		"rm":                 remove,
		"s3 key create":      {notEmpty("bucket", "prefix", "expires")},
		"server":             {noLogin},
		"setup":              {noLogin},
		"token create":       {notEmpty("ttl")},
		"trash purge":        {excludes("all", "expired-before")},
		"trash restore":      {notEmpty("as"), excludes("as", "image")},
		"user add":           {notEmpty("directory")},
		"user passwd":        {excludes("keep", "no-password")},
		"volume attach":      {notEmpty("mount"), excludes("foreground", "mkfs", "mount", "scope"), excludes("shared", "read-only")},
		"volume create":      {excludes("order", "object-size")},
		"volume export":      export,
		"volume export-diff": export,
		"volume import":      {needs("force", "overwrite"), needs("discard", "overwrite"), excludes("order", "object-size")},
	}
}

// checkFlags applies the rules of a command and those of the global flags, before the command runs.
func checkFlags(cmd *cobra.Command, args []string) error {
	if err := cmd.ValidateFlagGroups(); err != nil { // cobra would report that later, as another failure.
		return client.UsageError{Err: err}
	}
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	for _, rule := range flagRules()[path] {
		if err := rule.check(cmd, args); err != nil {
			return err
		}
	}
	return checkGlobalFlags(cmd.Root().PersistentFlags())
}

// checkGlobalFlags refuses a credential that the command would not use, with which it would act as root at the local
// server. Variables are left alone, since a shell has them for all its commands.
func checkGlobalFlags(global *pflag.FlagSet) error {
	for _, pair := range [][2]string{{"password-file", "user"}, {"token-file", "server"}, {"ca-file", "server"}} {
		f := global.Lookup(pair[0])
		if isGiven(f) && f.DefValue == "" && !hasValue(global.Lookup(pair[1])) {
			return client.Usagef("--%s needs --%s", pair[0], pair[1])
		}
	}
	if f := global.Lookup("token-file"); isGiven(f) && f.DefValue == "" && !client.TakesToken(global.Lookup("server").Value.String()) {
		return client.Usagef("--token-file is for a server on TCP; a socket's clients are root without it")
	}
	return nil
}

// hasValue reports whether a flag, which may be nil, is neither empty, zero nor false.
func hasValue(f *pflag.Flag) bool {
	if f == nil {
		return false
	}
	value := f.Value.String()
	return value != "" && (f.Value.Type() == "string" || !slices.Contains([]string{"0", "false", "[]"}, value))
}

// isGiven reports whether the command line gives a flag a value.
func isGiven(f *pflag.Flag) bool { return hasValue(f) && f.Changed }

// firstGiven returns the first of some flags that the command line gives a value, or "".
func firstGiven(cmd *cobra.Command, flags ...string) string {
	for _, name := range flags {
		if isGiven(cmd.Flag(name)) {
			return name
		}
	}
	return ""
}

// needs refuses a flag without any of some others.
func needs(flag string, oneOf ...string) flagRule {
	return flagRule{append(oneOf, flag), func(cmd *cobra.Command, _ []string) error {
		if isGiven(cmd.Flag(flag)) && firstGiven(cmd, oneOf...) == "" {
			return client.Usagef("--%s needs --%s", flag, strings.Join(oneOf, " or --"))
		}
		return nil
	}}
}

// excludes refuses a flag together with any of some others.
func excludes(flag string, others ...string) flagRule {
	return flagRule{append(others, flag), func(cmd *cobra.Command, _ []string) error {
		if other := firstGiven(cmd, others...); other != "" && isGiven(cmd.Flag(flag)) {
			return client.Usagef("--%s cannot be combined with --%s", flag, other)
		}
		return nil
	}}
}

// notEmpty refuses an empty value, as from a script's unset variable, for flags whose absence allows more.
func notEmpty(flags ...string) flagRule {
	return flagRule{flags, func(cmd *cobra.Command, _ []string) error {
		for _, name := range flags {
			if f := cmd.Flag(name); f.Changed && !hasValue(f) {
				return client.Usagef("--%s %q would have no effect; give it a value, or leave it out", name, f.Value)
			}
		}
		return nil
	}}
}

// refusesIf refuses flags, for a reason, if the arguments are of some form.
func refusesIf(form func(args []string) bool, why string, flags []string) flagRule {
	return flagRule{flags, func(cmd *cobra.Command, args []string) error {
		if name := firstGiven(cmd, flags...); name != "" && form(args) {
			return client.Usagef("--%s %s", name, why)
		}
		return nil
	}}
}

// refuses refuses global flags that a command does not read.
func refuses(why string, flags ...string) flagRule {
	return refusesIf(func([]string) bool { return true }, why, flags)
}

// needsArguments refuses flags of a command that only lists if it has no arguments.
func needsArguments(flags ...string) flagRule {
	return refusesIf(func(args []string) bool { return len(args) == 0 }, "needs the command's arguments; without them it only lists", flags)
}

// notForFiles refuses flags together with a path in a file system.
func notForFiles(flags ...string) flagRule {
	isPath := func(arg string) bool { _, is := parseFileSpec(arg); return is }
	return refusesIf(func(args []string) bool { return slices.ContainsFunc(args, isPath) }, "does not apply to a path in a file system", flags)
}
