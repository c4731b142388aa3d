package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// csi-sanity passes on real mounts, with a driver that has only the credential of its directory.
func TestCSISanity(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "mkfs.ext4")
	built := command(t, os.Environ(), "", "go", "tool", "-n", "csi-sanity")
	if built.code != 0 {
		t.Fatalf("build csi-sanity: %s", built.err)
	}
	sanity := strings.TrimSpace(built.out)
	s := startServer(t, "--nbd-auth", "users")
	if r := command(t, s.env, "secret\n", atollPath, "user", "add", "kubernetes", "--strict", "--directory", "kubernetes", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	dir := tempDir(t)
	endpoint := startSanityDriver(t, s, dir)
	for _, c := range []struct{ name, accessType, parameters, mutable string }{
		{"ext4", "mount", "{}", "iops: '100000'"},
		{"block", "block", "cache: writethrough", "redundancy: replicas=2"},
		{"shared", "mount", "kind: fs", "redundancy: replicas=2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			file := func(name string) string { return filepath.Join(dir, c.name+"-"+name) }
			for name, text := range map[string]string{"parameters": c.parameters, "mutable": c.mutable} {
				if err := os.WriteFile(file(name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			// The skipped cases need an attacher, topology, listings of health, or ControllerGetNodeInfo.
			skip, want := "^$", "map[passed:90 pending:1 skipped:17]"
			if c.name == "shared" { // A file system also refuses ReadWriteOncePod.
				skip, want = "single node single writer", "map[passed:89 pending:1 skipped:18]"
			}
			r := command(t, environ(dir), "", sanity, "--ginkgo.skip", skip, "--csi.endpoint", "unix://"+endpoint, "--csi.testvolumeaccesstype", c.accessType,
				"--csi.mountdir", file("target"), "--csi.stagingdir", file("staging"),
				"--csi.testvolumesize", fmt.Sprint(32<<20), "--csi.testvolumeexpandsize", fmt.Sprint(64<<20),
				"--csi.testvolumeparameters", file("parameters"), "--csi.testvolumemutableparameters", file("mutable"),
				"--ginkgo.seed", "1", "--ginkgo.no-color", "--ginkgo.json-report", file("report"))
			if r.code != 0 {
				t.Fatalf("exit code %d\n%s%s", r.code, r.out, r.err)
			}
			if states, skipped := sanityResults(t, file("report")); fmt.Sprint(states) != want {
				t.Errorf("got %v, want %s; skipped:\n%s", states, want, strings.Join(skipped, "\n"))
			}
		})
	}
	var left struct{ Entries []struct{ Path, Kind string } }
	s.ask(&left, "ls", "kubernetes")
	for _, e := range left.Entries {
		if e.Kind != "dir" {
			t.Errorf("%s is left", e.Path)
		}
	}
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), dir) {
		t.Errorf("mounts are left in %s (%v):\n%s", dir, err, mounts)
	}
}

// startSanityDriver runs "atoll csi" with its files in dir, and returns its socket.
func startSanityDriver(t *testing.T, s *server, dir string) string {
	endpoint, log := filepath.Join(dir, "csi.sock"), &syncBuffer{}
	driver := exec.Command(atollPath, "csi", "--endpoint", endpoint, "--state-dir", filepath.Join(dir, "state"), "--server", "http://"+s.api(), "--user", "kubernetes")
	driver.Env, driver.Stderr = environ(dir, "ATOLL_PASSWORD=secret"), log
	driver.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := driver.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = driver.Process.Signal(syscall.SIGTERM) // Wait reports an earlier exit.
		if err := driver.Wait(); err != nil || t.Failed() {
			t.Errorf("the driver ended with %v:\n%s", err, log.tail(30))
		}
	})
	eventually(t, "the driver answers", func() bool {
		return command(t, driver.Env, "", atollPath, "csi", "probe", "--endpoint", endpoint).code == 0
	})
	return endpoint
}

// sanityResults counts the cases in Ginkgo's report by their state, and lists why some were skipped.
func sanityResults(t *testing.T, path string) (states map[string]int, skipped []string) {
	var suites []struct {
		SpecReports []struct {
			State   string
			Failure struct{ Message string }
		}
	}
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &suites)
	}
	if err != nil || len(suites) != 1 {
		t.Fatalf("read %s: %d suites, %v", path, len(suites), err)
	}
	states = map[string]int{}
	for _, spec := range suites[0].SpecReports {
		if states[spec.State]++; spec.State == "skipped" {
			skipped = append(skipped, spec.Failure.Message)
		}
	}
	return states, skipped
}
