package cli

import (
	"strings"

	"github.com/spf13/cobra"
)

// quotaUser is the --user of "fs quota", which hides the global flag. A number is a Unix user, as in every release,
// and a name is a login.
type quotaUser struct {
	cmd *cobra.Command
	uid *string
}

// Set implements pflag.Value.
func (u quotaUser) Set(value string) error {
	if strings.Trim(value, "0123456789") == "" {
		*u.uid = value
		return nil
	}
	return u.cmd.Root().PersistentFlags().Set("user", value)
}

// String implements pflag.Value.
func (u quotaUser) String() string { return "" }

// Type implements pflag.Value.
func (u quotaUser) Type() string { return "string" }
