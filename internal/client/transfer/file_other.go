//go:build !linux

package transfer

import (
	"os"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// nextData finds no holes, so they are read as zeros.
func nextData(_ *os.File, off, _ int64) int64 { return off }

func hintWriteback(*os.File, int64, int64) {}

func reopenDirect(*os.File) (*os.File, error) { return nil, atoll.RequireLinux("direct I/O") }
