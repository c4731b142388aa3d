package cli_test

import (
	"github.com/atollstore/atoll/internal/cli"
	"github.com/atollstore/atoll/internal/cli/rbd"
)

// The tests inside package cli also run rbd's commands, but cannot import them.
func init() { cli.RBDCommand = rbd.Command }
