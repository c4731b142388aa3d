package client

import (
	"errors"
	"os"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestSavedLogin(t *testing.T) {
	const server = "https://storage.test:7400"
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("ATOLL_TOKEN", "")
	t.Setenv("ATOLL_PASSWORD", "")
	saver := &App{Server: server + "/"}
	if err := errors.Join(os.Unsetenv("ATOLL_PASSWORD"), saver.SaveLogin("alice", "word")); err != nil {
		t.Fatal(err)
	}
	path, _ := saver.savedLoginPath()
	text, _ := os.ReadFile(path)
	const golden = `{"version":1,"server":"https://storage.test:7400","user":"alice","password":"word"}` + "\n"
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 || string(text) != golden {
		t.Errorf("the file has %q: %v, %v", text, info, err)
	}
	for a, want := range map[*App]string{
		{Server: server}:                                      "word",
		{Server: server, user: "alice"}:                       "word",
		{Server: server, user: "bob"}:                         "",
		{Server: server, TokenFile: "token"}:                  "",
		{Server: server, user: "alice", passwordFile: "file"}: "",
		{Server: "https://other.test:7400"}:                   "",
		{}:                                                    "",
	} {
		if login, err := a.savedLoginToUse(); err != nil || login.Password != want {
			t.Errorf("%+v uses %+v, %v", a, login, err)
		}
	}
	if _, files, err := saver.CopyLogin(); err != nil || string(files["ATOLL_PASSWORD_FILE"]) != "word" {
		t.Errorf("a helper gets %q, %v", files, err)
	}
	if err := os.WriteFile(path, text[:20], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := saver.Dial(); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("with a damaged file: %v", err)
	}
}
