package e2e_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
)

// Atoll reads typed values and saved files as their authors meant them.
func TestInputAsTypedAndSaved(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	says := func(code int, want string, args ...string) {
		t.Helper()
		if r := command(t, s.env, "", atollPath, rig.Override(append([]string{"--server", s.socket()}, args...))...); r.code != code || !strings.Contains(r.out+r.err, want) {
			t.Errorf("%q: %+v; want exit code %d and %q", args, r, code, want)
		}
	}
	save := func(name, text string) string {
		t.Helper()
		path, sameTime := filepath.Join(s.dir, name), time.Unix(1e9, 0)
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, sameTime, sameTime)); err != nil {
			t.Fatal(err)
		}
		return path
	}

	// These cases cover sizes and durations.
	says(0, "rounded up to 10000003072", "volume", "create", "x", "10GB")
	says(0, "x: 11073744896\n", "volume", "resize", "x", "+1Gi", "--exact")
	says(2, "--shrink", "volume", "resize", "x", "--size", "-1 GiB")
	says(0, "rounded up to 12288", "volume", "import", save("image", "data"), "y", "--size", "10KB")
	says(0, "every=24h:7", "volume", "schedule", "x", "every=1d:7", "--timeout", "1w")
	says(2, `write 30s, 30m, 30h or 30d; see`, "token", "create", "--ttl", "30")
	says(2, "there are 3\n", "volume", "create", "z", "1G", "--redundancy", "ec=4+2")
	says(0, "listens on loopback", "token", "create", "--ttl", "1d")
	var login struct{ URL string }
	if s.ask(&login, "console"); !strings.Contains(login.URL, "#login=") {
		t.Errorf("console: %+v", login)
	}

	// These cases cover secrets.
	credential, err := os.ReadFile(filepath.Join(s.data, "credential"))
	if err != nil {
		t.Fatal(err)
	}
	if r := command(t, s.env, "\ufeffsecret\r\n", atollPath, "--server", s.socket(), "user", "add", "alice"); r.code != 0 {
		t.Fatalf("%+v", r)
	}
	overTCP := func(flags ...string) []string { return append(flags, "user", "ls", "--server", "http://"+s.api()) }
	says(0, "alice", overTCP("--token-file", save("token", "\ufeff# root\r\n'"+strings.TrimSpace(string(credential))+"'\r\n"))...)
	says(2, "has no token", overTCP("--token-file", save("token", "# root\n"))...)
	says(0, "alice", overTCP("--user", "alice", "--password-file", save("password", "\ufeff\"secret\" # why\r\n"))...)
	says(5, "password:2: a second line", overTCP("--user", "alice", "--password-file", save("password", "alice\nsecret\n"))...)

	// These files differ only in content.
	s.atoll("fs", "create", "f")
	says(2, "greater than 0", "fs", "quota", "f:/", "--size", "0")
	says(0, "1 file", "cp", save("a", "one"), "f:/a\nb")
	says(0, "1 already up to date", "cp", save("a", "two"), "f:/a\nb", "--quick")
	says(0, "1 file", "cp", save("a", "two"), "f:/a\nb")
	says(0, "1 file", "cp", save("a", "six"), "f:/a\nb", "--quick", "--verify")
	says(0, "1 already up to date", "cp", save("a", "six"), "f:/a\nb")
	says(0, ` a\nb`, "fs", "ls", "f:/")
	for before, want := range map[string]string{"ten": "1 file", "six": "1 already up to date"} {
		back := save("back", before)
		says(0, want, "cp", "f:/a\nb", back)
		if text, err := os.ReadFile(back); string(text) != "six" || err != nil {
			t.Errorf("downloaded over %q: %q, %v", before, text, err)
		}
	}
}
