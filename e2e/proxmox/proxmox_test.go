package proxmox_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func need(t *testing.T, program string) {
	t.Helper()
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	if _, err := exec.LookPath(program); err != nil {
		t.Skip(program + " is not installed")
	}
}

func run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", args, err, out)
	}
	return string(out)
}

// The modules are loaded from the package, so it must have them all.
func TestPlugin(t *testing.T) {
	need(t, "perl")
	need(t, "dpkg-deb")
	dir := t.TempDir()
	run(t, "bash", "../../scripts/package-proxmox.sh", "v1.2.3-dev", dir+"/plugin.deb")
	run(t, "dpkg-deb", "--extract", dir+"/plugin.deb", dir)
	if got := run(t, "dpkg-deb", "--field", dir+"/plugin.deb", "Version"); got != "1.2.3~dev-1\n" {
		t.Errorf("the package has the version %q", got)
	}
	if got := run(t, "cat", dir+"/usr/share/doc/atoll-proxmox/copyright"); !strings.Contains(got, "License: Apache-2.0") || !strings.Contains(got, "AGPL") {
		t.Errorf("the package has this copyright file:\n%s", got)
	}
	t.Log(run(t, "perl", "-T", "-I"+dir+"/usr/share/perl5", "-Itestdata", "testdata/plugin.t", t.TempDir()))
}

// The filter keeps the host's own rules, and its removal restores the files.
func TestLVMFilter(t *testing.T) {
	need(t, "lvmconfig")
	const script, own = "../../deploy/proxmox/lvm-filter", `"r|^/dev/nbd[0-9]|"`
	const zfs = "devices {\n\tglobal_filter=[\"r|/dev/zd.*|\"]\n}\n"
	for name, c := range map[string]struct{ main, local, want string }{
		"no filter":     {"devices {\n\t# global_filter = [ \"a|.*|\" ]\n}\n", "", own},
		"a filter":      {zfs, "", own + `,"r|/dev/zd.*|"`},
		"local filter":  {zfs, "devices {\n\tglobal_filter = [\n\"a|.*|\" ]\n}\n", own + `,"a|.*|"`},
		"unknown shape": {"devices {\n\tglobal_filter = \"r|/dev/zd.*|\"\n}\n", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("LVM_SYSTEM_DIR", dir)
			files := map[string]string{filepath.Join(dir, "lvm.conf"): c.main, filepath.Join(dir, "lvmlocal.conf"): c.local}
			for file, text := range files {
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if c.want == "" {
				if out, err := exec.Command(script, "add").CombinedOutput(); err == nil || !strings.Contains(string(out), "Cannot edit") {
					t.Errorf("add: %v\n%s", err, out)
				}
			} else {
				run(t, script, "add")
				run(t, script, "add")
				got := run(t, "lvmconfig", "devices/global_filter")
				if _, rules, _ := strings.Cut(got, "global_filter="); strings.Trim(rules, "[]\n") != c.want {
					t.Errorf("LVM has %s, want %s", got, c.want)
				}
				run(t, script, "remove")
			}
			for file, want := range files {
				if got, err := os.ReadFile(file); err != nil || string(got) != want {
					t.Errorf("%s is left as %q: %v", file, got, err)
				}
			}
		})
	}
}
