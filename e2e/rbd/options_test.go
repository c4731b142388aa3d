package rbd_test

import (
	"os"
	"path/filepath"
	"testing"
)

// Ceph's rbd answers testdata/options.sh as options.out says. TestRBDOptions in the package
// above expects the same of ours.
func TestOptionsOfCeph(t *testing.T) {
	if os.Getenv("ATOLL_LONG") == "" && !*golden {
		t.Skip("starts another Ceph cluster; set ATOLL_LONG=1")
	}
	c := start(t)
	c.must(t, "ceph", "osd", "pool", "create", "p", "8", "8")
	script, err := filepath.Abs("testdata/options.sh")
	must(t, err)
	got := c.must(t, "bash", script)
	if *golden {
		must(t, os.WriteFile("testdata/options.out", got, 0o644))
	}
	want, err := os.ReadFile("testdata/options.out")
	must(t, err)
	if string(got) != string(want) {
		t.Errorf("not as in testdata/options.out (-golden rewrites it):\n%s", got)
	}
}
