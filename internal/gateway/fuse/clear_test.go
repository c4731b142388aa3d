package fuse

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A mount that nobody answers for, such as one whose server hangs or has died while
// something of it lived on, is found to be of no use, and taken away with what waits there.
func TestClear(t *testing.T) {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	dir := t.TempDir()
	if name, _ := Found(dir, 100*time.Millisecond); name != "" {
		t.Fatalf("found %q where nothing is mounted", name)
	}
	if err := Clear(dir); !errors.Is(err, atoll.ErrNotExist) {
		t.Fatalf("cleared what is not mounted: %v", err)
	}
	dev, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	no(t, err)
	defer unix.Close(dev)
	no(t, unix.Mount("silent", dir, kernelType, 0, "fd="+strconv.Itoa(dev)+",rootmode=40000,user_id=0,group_id=0"))
	root, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0) // leads to the mount however late ls starts
	no(t, err)
	defer unix.Close(root)
	waiting := exec.Command("ls", fmt.Sprintf("/proc/%d/fd/%d/", os.Getpid(), root))
	no(t, waiting.Start())
	if name, served := Found(dir, 100*time.Millisecond); name != "silent" || served {
		t.Errorf("found %q, served: %t", name, served)
	}
	no(t, Clear(dir))
	if err := waiting.Wait(); err == nil {
		t.Error("who waited has got an answer")
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 0 {
		t.Errorf("the directory has %v, %v", list, err)
	}
}
