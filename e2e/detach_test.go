package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// A container can have a copy of a device's mount, which an unmount on the host does not end. The test is not
// parallel, because its container would also copy the mounts of other tests.
func TestDetachNamesContainers(t *testing.T) {
	needRoot(t)
	need(t, "mkfs.ext4", "losetup", "mount", "umount")
	s := startServer(t, "--nbd", "none")
	volume := fmt.Sprintf("e2e-detach-%x", rand.Uint64()) // Attachments are noted for the whole machine.
	s.create(volume, "128M")
	m := attachDevice(s, volume, "--mkfs", "ext4", "--mount")
	container := exec.CommandContext(t.Context(), "sleep", "600")
	container.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if err := container.Start(); err != nil {
		t.Skipf("no mount namespaces here: %v", err)
	}
	if r := s.try("volume", "detach", volume); r.code != 6 || !strings.Contains(r.err, "containers that use "+m.at.Device) {
		t.Errorf("detach while a container has the mount: %+v", r)
	}
	must(t, container.Process.Kill())
	_ = container.Wait() // It reports the signal.
	m.mustDetach()
}
