package e2e_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// browser is the program that looks at pages.
const browser = "chromium-headless-shell"

// The console shows in a real browser what there is, page by page, without an error of
// its scripts.
func TestConsole(t *testing.T) {
	need(t, browser)
	s := startServer(t)
	s.create("vm/disk1", "64M")
	s.atoll("backup", "vm/disk1", "--name", "monday", "-m", "before the upgrade")
	s.atoll("volume", "create", "old", "1M")
	s.atoll("volume", "rm", "old")
	s.atoll("fs", "create", "photos")
	file := filepath.Join(s.dir, "Ünïted & co.txt")
	if err := os.WriteFile(file, []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.atoll("cp", file, "photos:/")

	look := func(address string) string {
		t.Helper()
		r := command(t, environ(s.dir), "", browser, "--no-sandbox", "--disable-gpu", "--user-data-dir="+filepath.Join(s.dir, "browser"),
			"--enable-logging=stderr", "--virtual-time-budget=2000", "--dump-dom", address)
		for line := range strings.Lines(r.err) {
			if strings.Contains(line, "CONSOLE") {
				t.Errorf("%s: %s", address, line)
			}
		}
		return r.out
	}
	login := strings.TrimSpace(s.atoll("console"))
	base, _, _ := strings.Cut(login, "#")
	if page := look(base); !strings.Contains(page, "Log in") {
		t.Errorf("for a stranger:\n%s", page)
	}
	tries := 0 // a slow machine may not have answered all when the browser looks
	for _, test := range []struct {
		address string
		want    []string
	}{
		{login, []string{"Healthy", "3 of 3 nodes up", "create volume: vm/disk1", "by root"}},
		{base + "#medium/vm%2Fdisk1", []string{"monday", "before the upgrade", "nbd+unix:///vm/disk1", "hold data", "changed since monday"}},
		{base + "#files/photos%3A%2F", []string{"Ünïted &amp; co.txt", "5 B", "Download"}},
		{base + "#nodes", []string{"Node 3", "controller, node, gateway"}},
		{base + "#trash", []string{"old", "Restore"}},
		{base + "#users", []string{"administrator", "Password…"}},
		{base + "#settings", []string{"cluster is healthy", s.data}},
		{base + "#medium/nothing", []string{"cannot be shown", "does not exist"}},
	} {
		page, missing := "", test.want
		for address := test.address; len(missing) > 0; address = strings.ReplaceAll(test.address, login, base) { // a code is good once
			page = look(address)
			left := slices.DeleteFunc(slices.Clone(test.want), func(want string) bool { return strings.Contains(page, want) })
			if tries++; len(left) > 0 && tries > 20 {
				t.Fatalf("%s: no %q in:\n%s", test.address, left, page)
			}
			missing = left
		}
	}
	if page := look(login); !strings.Contains(page, "already used") {
		t.Errorf("the address works twice:\n%s", page)
	}
}
