package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestJobsHaveOwnMounts(t *testing.T) {
	if out, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("no mount namespaces here: %v: %s", err, out)
	}
	root := t.TempDir()
	w, dir := workDirs{disk: root, memory: root}, filepath.Join(root, "mnt")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	defer w.unmount()
	hasMount := func(pid any) bool {
		table, err := exec.Command("cat", fmt.Sprintf("/proc/%v/mounts", pid)).Output()
		if err != nil {
			t.Error(err)
		}
		return strings.Contains(string(table), dir)
	}

	leftBehind := exec.Command("sleep", "600")
	w.withOwnMounts(func() {
		if out, err := exec.Command("mount", "-t", "tmpfs", "none", dir).CombinedOutput(); err != nil {
			t.Errorf("mount: %v: %s", err, out)
		}
		if !hasMount("self") {
			t.Error("a job does not see its own mount")
		}
		w.withOwnMounts(func() {
			if hasMount("self") {
				t.Error("a job has a copy of another job's mount")
			}
		})
		if err := leftBehind.Start(); err != nil {
			t.Error(err)
		}
	})
	if leftBehind.Process == nil {
		return
	}
	if hasMount(leftBehind.Process.Pid) {
		t.Error("a process that outlives its job keeps the job's mount")
	}
	_ = leftBehind.Process.Kill()
	_ = leftBehind.Wait()
}
