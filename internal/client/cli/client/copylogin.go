package client

import (
	"cmp"
	"fmt"
	"os"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// CopyLogin describes the server and the credential to a process that cannot see this one's files. It returns that
// process's environment, and the contents of the files that it needs, keyed by the variable that names each.
func (a *App) CopyLogin() (env []string, files map[string][]byte, err error) {
	saved, err := a.savedLoginToUse()
	if err != nil {
		return nil, nil, err
	}
	env = []string{"ATOLL_SERVER=" + cmp.Or(a.Server, "unix:"+api.DefaultSocket()), "ATOLL_USER=" + cmp.Or(a.user, saved.User)}
	files = map[string][]byte{}
	for variable, from := range map[string]struct{ path, text string }{
		"ATOLL_CA_FILE":       {a.CAFile, ""},
		"ATOLL_TOKEN_FILE":    {a.TokenFile, os.Getenv("ATOLL_TOKEN")},
		"ATOLL_PASSWORD_FILE": {a.passwordFile, cmp.Or(os.Getenv("ATOLL_PASSWORD"), a.asked, saved.Password)},
	} {
		if from.path != "" {
			if files[variable], err = os.ReadFile(textfile.ExpandHome(from.path)); err != nil {
				return nil, nil, fmt.Errorf("copy the credential: %w", err)
			}
		} else if from.text != "" {
			files[variable] = []byte(from.text)
		}
	}
	return env, files, nil
}
