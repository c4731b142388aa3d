package atoll

import (
	"fmt"
	"runtime"
)

// RequireLinux returns ErrUnsupported, with the name of what was asked for, on every other system.
func RequireLinux(what string) error {
	if runtime.GOOS == "linux" {
		return nil
	}
	return fmt.Errorf("%s works only on Linux, and this is %s: %w", what, runtime.GOOS, ErrUnsupported)
}
