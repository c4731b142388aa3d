package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/server"
)

func TestSetupChecksMachine(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for cause, err := range map[string]error{
		"--listen: another program": checkMachine(&server.Config{Listen: taken.Addr().String()}),
		"--redis: another program":  checkAddress("redis", taken.Addr().String()),
		"storage1 is 127.0.1.1":     checkResolved("listen", "storage1", net.IPv4(127, 0, 1, 1)),
		"/file: not a directory":    checkWritable(file),
		"/disk: not a directory":    checkWritable(filepath.Join(file, "disk")),
	} {
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%v, want %q", err, cause)
		}
	}
	for i, err := range []error{
		checkAddress("nbd", "127.0.0.1:0"), checkAddress("nbd", "localhost:0"),
		checkResolved("listen", "storage1", net.IPv4(10, 0, 0, 1)), checkWritable(filepath.Join(dir, "new", "disk")),
	} {
		if err != nil {
			t.Errorf("case %d: %v", i, err)
		}
	}
}
