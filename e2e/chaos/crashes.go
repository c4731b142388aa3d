package chaos

import (
	"errors"
)

// Crashes reports the servers that have panicked or ended by themselves, even if
// they run again.
func (c *Cluster) Crashes() error {
	var errs []error
	for _, s := range c.Servers {
		errs = append(errs, s.Crashed())
	}
	return errors.Join(errs...)
}
