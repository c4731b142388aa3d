package cli

import (
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/client/cli/client"
)

// checkRepeatedFlags refuses two different values for a flag that holds one, of which pflag would keep the last.
// It leaves every other mistake for cobra to report. It returns the command that args name.
func checkRepeatedFlags(root *cobra.Command, args []string) (cmd *cobra.Command, err error) {
	cmd, rest, err := root.Find(args)
	if err != nil || cmd.DisableFlagParsing { // The emulated tools parse their own.
		return cmd, nil
	}
	flags := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.Usage = func() {}
	flags.SetNormalizeFunc(cmd.Flags().GetNormalizeFunc())
	flags.AddFlagSet(cmd.LocalFlags())
	flags.AddFlagSet(cmd.InheritedFlags())
	given := map[*pflag.Flag]string{}
	_ = flags.ParseAll(rest, func(f *pflag.Flag, value string) error {
		_, isList := f.Value.(pflag.SliceValue)
		if first, again := given[f]; again && first != value && !isList {
			err = client.Usagef("--%s takes one value, but is given twice: %q and %q", f.Name, first, value)
		}
		given[f] = value
		return err
	})
	if err != nil {
		_ = cmd.ParseFlags(rest) // The error is then printed as --output says.
	}
	return cmd, err
}
