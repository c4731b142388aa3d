package rbd_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Ceph's rbd answers testdata/options.sh as options.out says. TestRBDOptions in the package
// above expects the same of ours.
func TestOptionsOfCeph(t *testing.T) {
	tiertest.Extended(t)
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
