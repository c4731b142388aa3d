package client

import (
	"errors"
	"os"
)

// ExportLogin puts the user and the password into the environment, for a background process
// that has no terminal and another working directory.
func (a *App) ExportLogin() error {
	user, password, err := a.login(a.DialAs)
	if err != nil || user == "" {
		return err
	}
	return errors.Join(os.Setenv("ATOLL_USER", user), os.Setenv("ATOLL_PASSWORD", password), os.Unsetenv("ATOLL_PASSWORD_FILE"))
}
