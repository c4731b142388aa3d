package files_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMountReadsFromReplicas(t *testing.T) {
	tiertest.Standard(t)
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	gateway := servertest.New(t, "--disk", clienttest.Dir(t))
	primary, succeeds := servertest.Join(t, gateway), clienttest.Succeeds(t)
	succeeds(gateway.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "films", Kind: "fs"}))
	open := func(s *server.Server, flags int) *os.File {
		dir := t.TempDir()
		succeeds(s.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: "films", Dir: dir}))
		f, err := os.OpenFile(filepath.Join(dir, "f"), flags, 0o644)
		clienttest.NoError(t, err)
		t.Cleanup(func() {
			clienttest.NoError(t, f.Close())
			succeeds(s.Control().Mounts.Unmount(context.Background(), &atollv1.UnmountRequest{Dir: dir}))
		})
		return f
	}
	data := make([]byte, 4<<20+100)
	writer := open(primary, os.O_CREATE|os.O_WRONLY)
	reader := open(gateway, os.O_RDONLY|unix.O_DIRECT)
	write := func(off, n int) {
		rand.Read(data[off:][:n])
		succeeds(writer.WriteAt(data[off:][:n], int64(off)))
	}
	metric := func() int {
		m := regexp.MustCompile("\natoll_mount_replica_read_bytes_total (.*)").FindStringSubmatch(clienttest.Get(t, gateway, "/metrics"))
		n, err := strconv.ParseFloat(m[1], 64)
		clienttest.NoError(t, err)
		return int(n)
	}
	check := func(what string, off, minFromReplicas int) {
		t.Helper()
		before, got := metric(), make([]byte, len(data)+128<<10)
		n, err := reader.ReadAt(got, int64(off))
		if err != io.EOF || !bytes.Equal(got[:n], data[off:]) {
			t.Fatalf("%s: %d bytes differ from the %d that were written: %v", what, n, len(data)-off, err)
		}
		fromReplicas := metric() - before
		if fromReplicas < minFromReplicas {
			t.Errorf("%s: %d of %d bytes come from replicas", what, fromReplicas, n)
		}
	}
	write(0, len(data))
	clienttest.NoError(t, writer.Sync())
	check("synced", 0, len(data)*9/10)
	check("unaligned", 4097, len(data)/4)
	write(3<<20+5, 100)
	check("unsynced", 0, len(data)/4)
	data = data[:3<<20-7]
	clienttest.NoError(t, writer.Truncate(int64(len(data))))
	check("truncated", 0, len(data)/4)
	data = append(data, make([]byte, 1<<20)...)
	clienttest.NoError(t, writer.Truncate(int64(len(data))))
	check("extended", 0, len(data)/8)
}
