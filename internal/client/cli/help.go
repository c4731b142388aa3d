package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// plainValue has only the methods that every flag's value has.
type plainValue struct{ pflag.Value }

// ShortenBoolFlags makes a command's help show "--yes" instead of pflag's "--yes[=true|false]", which leaves
// the descriptions too little of a line. The flags parse as before.
func ShortenBoolFlags(cmd *cobra.Command) {
	shorten := func(f *pflag.Flag) {
		if _, isBool := f.Value.(interface{ IsBoolFlag() bool }); isBool {
			f.Value = plainValue{f.Value}
		}
	}
	cmd.LocalFlags().VisitAll(shorten)
	cmd.InheritedFlags().VisitAll(shorten)
}

// useShortBoolFlags applies ShortenBoolFlags to each command below root when its help is shown.
func useShortBoolFlags(root *cobra.Command) {
	usage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		ShortenBoolFlags(cmd)
		return usage(cmd)
	})
}
