//go:build linux

package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/gateway/fuse/standby"
)

// A standby serves its server before the program's other packages have taken their memory.
func TestStandbyInitializesFewPackages(t *testing.T) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	server, socket := os.NewFile(uintptr(ends[0]), "server"), os.NewFile(uintptr(ends[1]), "standby")
	defer server.Close()
	defer socket.Close()
	kernel, device, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer kernel.Close()
	var trace strings.Builder
	cmd := exec.Command(os.Args[0], "-test.run=^$")
	cmd.Env = append(standby.Environment(), "GODEBUG=inittrace=1")
	cmd.ExtraFiles, cmd.Stderr = []*os.File{nil, socket, device}, &trace
	err = cmd.Start()
	if _ = device.Close(); err != nil {
		t.Fatal(err)
	}
	_ = server.SetDeadline(time.Now().Add(time.Minute))
	_, _ = server.WriteString("call 001notice")
	answer := make([]byte, 64)
	n, err := server.Read(answer)
	_, _ = cmd.Process.Kill(), cmd.Wait()
	if notice, _ := io.ReadAll(kernel); err != nil || !bytes.Equal(answer[:n], []byte("call 001\x00\x00\x00\x00")) || string(notice) != "notice" {
		t.Errorf("the answer is %q and the notice %q: %v", answer[:n], notice, err)
	}
	if !strings.Contains(trace.String(), "init os ") || strings.Count(trace.String(), "init github.com/") > 15 {
		t.Errorf("these packages were initialized:\n%s", &trace)
	}
}
