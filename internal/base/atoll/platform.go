package atoll

import (
	"fmt"
	"runtime"
)

// RequireLinux returns nil on Linux. Elsewhere it returns an ErrUnsupported that names the feature.
func RequireLinux(what string) error {
	if runtime.GOOS == "linux" {
		return nil
	}
	return fmt.Errorf("%s works only on Linux, and this is %s: %w", what, runtime.GOOS, ErrUnsupported)
}
