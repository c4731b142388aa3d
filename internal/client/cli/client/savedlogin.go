package client

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

const savedLoginVersion = 1

// SavedLogin is what "atoll login" keeps for one value of --server. It is a JSON file that only its user can read.
type SavedLogin struct {
	Version  int    `json:"version"`
	Server   string `json:"server"`
	User     string `json:"user"`
	Password string `json:"password"`
}

func (a *App) server() string { return strings.TrimSuffix(a.Server, "/") }

func (a *App) savedLoginPath() (string, error) {
	dir, err := os.UserConfigDir()
	sum := sha256.Sum256([]byte(a.server()))
	return filepath.Join(dir, "atoll", fmt.Sprintf("login-%x.json", sum[:8])), err
}

// SavedLogin returns the login for --server, or ErrNotExist.
func (a *App) SavedLogin() (login SavedLogin, err error) {
	none := fmt.Errorf("no login is saved for the server %q: %w", a.Server, atoll.ErrNotExist)
	path, err := a.savedLoginPath()
	if err != nil || a.Server == "" {
		return login, none
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // After su, HOME may be another user's.
		return login, none
	}
	if err == nil {
		err = json.Unmarshal(text, &login)
	}
	if err != nil || login.Version != savedLoginVersion || login.Server != a.server() || login.User == "" {
		return SavedLogin{}, api.WithHint(fmt.Errorf("cannot read the login in %s: %w", path, atoll.ErrInvalid), `remove the file, or run "atoll login" again`)
	}
	return login, nil
}

// SaveLogin replaces the login for --server.
func (a *App) SaveLogin(user, password string) error {
	path, err := a.savedLoginPath()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		text, _ := json.Marshal(SavedLogin{savedLoginVersion, a.server(), user, password}) // Numbers and strings cannot fail.
		err = host.WriteUserFile(path, append(text, '\n'), 0o600)
	}
	if err != nil {
		return api.WithHint(fmt.Errorf("save the login: %v: %w", err, atoll.ErrIO), `"atoll login --print" saves nothing`)
	}
	return nil
}

// ForgetLogin removes the login for --server.
func (a *App) ForgetLogin() error {
	path, err := a.savedLoginPath()
	if err != nil {
		return err
	}
	return os.Remove(path)
}

// DialAs connects with a credential in place of the one that the flags give.
func (a *App) DialAs(cred api.Credential) (*api.Client, error) {
	dial, _, err := a.dialer()
	if err != nil {
		return nil, err
	}
	return dial(cred)
}

// savedLoginToUse returns the saved login, unless a flag or a variable gives another credential. Its User is empty then.
func (a *App) savedLoginToUse() (SavedLogin, error) {
	_, hasPassword := os.LookupEnv("ATOLL_PASSWORD")
	hasToken := a.TokenFile != "" || os.Getenv("ATOLL_TOKEN") != ""
	if hasPassword || a.passwordFile != "" || hasToken && a.user == "" {
		return SavedLogin{}, nil
	}
	login, err := a.SavedLogin()
	if errors.Is(err, atoll.ErrNotExist) || err == nil && a.user != "" && a.user != login.User {
		return SavedLogin{}, nil
	}
	return login, err
}
