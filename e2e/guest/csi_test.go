package guest_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// TestGuestCSI runs the CSI driver on the kernel's NBD driver; testdata/kubelet has the steps.
func TestGuestCSI(t *testing.T) {
	tiertest.Extended(t)
	l := needLab(t)
	kubelet := filepath.Join(t.TempDir(), "kubelet")
	if err := goBuild(kubelet, "./testdata/kubelet"); err != nil {
		t.Fatal(err)
	}
	s := newServer(t, l)
	s.start()
	add := exec.Command(l.binary, "user", "add", "kubernetes", "--directory", "kubernetes", "--server", "unix:"+s.socket())
	add.Stdin = strings.NewReader("secret\n")
	if out, err := add.CombinedOutput(); err != nil {
		t.Fatalf("add the user: %v\n%s", err, out)
	}
	v := l.boot(t, guestOptions{net: true, modules: netModules, memory: 1024,
		extra: extraImage(t, map[string]string{"/bin/atoll": l.binary, "/bin/kubelet": kubelet}, "resize2fs"),
		args:  map[string]string{"task": "csi", "net": "1", "server": inGuest(s.nbd), "api": inGuest(s.api)}})
	if err := v.finish(); err != nil {
		t.Fatal(err)
	}
	if left := s.atoll("volume", "ls"); strings.Contains(left, "kubernetes/") {
		t.Errorf("left: %s", left)
	}
}
