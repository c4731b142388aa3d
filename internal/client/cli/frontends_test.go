package cli_test

import (
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/rbd"
)

// The tests inside package cli also run rbd's commands, but cannot import them.
func init() { cli.RBDCommand = rbd.Command }
