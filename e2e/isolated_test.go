package e2e_test

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// isolatedVariable names the program under test to a test process that another has started.
const isolatedVariable = "ATOLL_E2E_ISOLATED"

// isolated runs the calling test again as process 1 of new mount and PID namespaces, so that no
// mount or process can outlast it. It returns true there, and false to the first process.
func isolated(t *testing.T) bool {
	t.Helper()
	return isolatedWith(t, 0)
}

// isolatedWith is isolated with more namespaces.
func isolatedWith(t *testing.T, cloneFlags uintptr) bool {
	t.Helper()
	if os.Getenv(isolatedVariable) != "" {
		must(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
		must(t, unix.Mount("proc", "/proc", "proc", 0, ""))
		for _, m := range slices.Backward(mountsHere(t)) { // These copies would keep other tests' devices busy.
			// A run has one temporary directory on the disk and one on tmpfs, with the same name.
			if strings.Contains(m.dir, "/"+filepath.Base(os.TempDir())+"/") || strings.HasSuffix(m.kind, ".atoll") {
				_ = unix.Unmount(m.dir, unix.MNT_DETACH)
			}
		}
		return true
	}
	must(t, touchSources())
	tiertest.Cluster(t)
	pattern := "^" + t.Name() + "$"
	if _, subtests, ok := strings.Cut(flag.Lookup("test.run").Value.String(), "/"); ok {
		pattern += "/" + subtests
	}
	cmd := exec.Command("/proc/self/exe", "-test.v", "-test.parallel=3", "-test.timeout=15m", "-test.run="+pattern)
	cmd.Env = append(os.Environ(), isolatedVariable+"="+atollPath, tiertest.SlotsVariable+"=")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID | cloneFlags}
	var output syncBuffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		t.Skipf("no namespaces here: %v", err)
	}
	if err := cmd.Wait(); err != nil || !strings.Contains(output.String(), "--- PASS: "+t.Name()+" ") {
		t.Errorf("in its namespaces: %v", err)
	}
	t.Log(output.String())
	return false
}

type mountLine struct{ dir, kind, options string }

// mountsHere returns this process's mount table.
func mountsHere(t *testing.T) (list []mountLine) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/mounts")
	must(t, err)
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		list = append(list, mountLine{words[1], words[2], words[3]})
	}
	return list
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
