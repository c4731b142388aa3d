package e2e_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// blockAttribute reads what the kernel says about a device or a partition.
func blockAttribute(device, name string) string {
	text, _ := os.ReadFile(filepath.Join("/sys/class/block", filepath.Base(device), name)) // A missing attribute reads as empty.
	return strings.TrimSpace(string(text))
}

// A device has one sector size before and after it is partitioned, and its partitions come
// and go with it.
func TestDiskPartitions(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "losetup", "partx")
	s := startServer(t, "--nbd", "none")
	s.create("disk", "8M")
	here, table := machine(t, s, atollPath), make([]byte, blockSize)
	table[446+4], table[510], table[511] = 0x83, 0x55, 0xaa
	binary.LittleEndian.PutUint32(table[446+8:], 256)
	binary.LittleEndian.PutUint32(table[446+12:], 1024)
	m := attachDevice(here, "disk")
	first := blockAttribute(m.at.Device, "queue/logical_block_size")
	if err := m.direct(true, table, 0); err != nil {
		t.Fatal(err)
	}
	m.mustDetach()
	for _, c := range []struct {
		flags        []string
		sector, size string
	}{{nil, first, "1024"}, {[]string{"--sector-size", "4096"}, "4096", "8192"}} {
		m = attachDevice(here, "disk", c.flags...)
		partition, backing := m.at.Device+"p1", loopBacking(m.at.Device)
		if sector := blockAttribute(m.at.Device, "queue/logical_block_size"); sector != c.sector {
			t.Errorf("%v: sectors of %s bytes, want %s", c.flags, sector, c.sector)
		}
		if !kernelReadsMBR() {
			command(t, nil, "", "partx", "--add", m.at.Device) // partx fails if the kernel has added the partition after all.
		}
		if size := blockAttribute(partition, "size"); size != c.size {
			t.Errorf("%v: the partition has %q units of 512 bytes, want %s", c.flags, size, c.size)
		}
		m.mustDetach()
		awaitFree(t, m.at.Device, backing)
		eventually(t, "the partition is gone", func() bool { return blockAttribute(partition, "size") == "" })
	}
}

// kernelReadsMBR reports whether the kernel is known to have the parser of DOS partition tables.
func kernelReadsMBR() bool {
	symbols, _ := os.ReadFile("/proc/kallsyms") // Without the symbols, the answer is false.
	return bytes.Contains(symbols, []byte(" msdos_partition\n"))
}

// A mounted file system grows and freezes, and its versions and clones mount beside it.
func TestDiskFilesystems(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	for _, kind := range []string{"ext4", "xfs"} {
		t.Run(kind, func(t *testing.T) {
			need(t, "mkfs."+kind, "resize2fs", "xfs_growfs", "losetup")
			s := startServer(t, "--nbd", "none")
			s.create("disk", "400M")
			m := attachDevice(machine(t, s, atollPath), "disk", "--mkfs", kind, "--mount")
			m.checkCopies()
			m.checkFreeze(s)
			m.checkGrowth()
			m.mustDetach()
		})
	}
}

// An imported ext4 with blocks of 1 KiB mounts.
func TestDiskWithSmallBlocks(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "mkfs.ext4", "losetup")
	s := startServer(t, "--nbd", "none")
	files, image := tempDir(t), filepath.Join(s.dir, "image")
	if err := os.WriteFile(filepath.Join(files, "a"), []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, "mkfs.ext4", "-q", "-b", "1024", "-d", files, image, "8M")
	s.atoll("volume", "import", image, "disk")
	m := attachDevice(machine(t, s, atollPath), "disk", "--mount")
	if got := run(t, "cat", filepath.Join(m.dir, "a")); got != "text" {
		t.Errorf("the file has %q", got)
	}
	m.mustDetach()
}

// holds checks that a volume or version mounts and has a file.
func (m *mounted) holds(volume string, i int) {
	t := m.s.t
	t.Helper()
	c := attachDevice(m.s, volume, "--mount")
	if got, err := os.ReadFile(filepath.Join(c.dir, fmt.Sprint("file", i))); err != nil || !bytes.Equal(got, content(1, i)) {
		t.Errorf("%s does not hold file %d: %v", volume, i, err)
	}
	if readOnly := blockAttribute(c.at.Device, "ro") == "1"; readOnly != strings.Contains(volume, "@") {
		t.Errorf("%s: read-only is %t", volume, readOnly)
	}
	c.mustDetach()
}

func (m *mounted) checkCopies() {
	if err := m.sync(1, 1); err != nil { // The synced write reaches only the journal.
		m.s.t.Fatal(err)
	}
	m.s.atoll("volume", "snapshot", "disk@live")
	m.s.atoll("volume", "clone", "disk@live", "clone")
	m.holds("disk@live", 1)
	m.holds("clone", 1)
}

func (m *mounted) checkFreeze(server *server) {
	t := m.s.t
	write := func(i int) { // A write to a frozen file system would block forever.
		done := make(chan error, 1)
		go func() { done <- os.WriteFile(filepath.Join(m.dir, fmt.Sprint("file", i)), content(1, i), 0o600) }()
		eventually(t, "the file system is thawed", func() bool { return len(done) > 0 })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { _ = exec.Command("fsfreeze", "-u", m.dir).Run() })
	write(2)
	m.s.atoll("volume", "snapshot", "disk@frozen", "--freeze")
	m.holds("disk@frozen", 2)
	if r := m.s.try("volume", "snapshot", "disk@frozen", "--freeze"); r.code != 4 {
		t.Errorf("a second version of that name: %+v", r)
	}
	write(3)
	if r := m.s.try("volume", "snapshot", "clone", "--freeze"); r.code != 3 {
		t.Errorf("freeze a volume that is not mounted: %+v", r)
	}

	// The command is killed while it waits for a server that does not answer.
	socket := filepath.Join(server.dir, "silent")
	silent, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	backup := exec.Command(atollPath, "volume", "snapshot", "disk", "--freeze", "--timeout", "1h", "--server", "unix:"+socket)
	backup.Env = m.s.env
	if err := backup.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { _ = backup.Wait(); silent.Close() }()
	conn, err := silent.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if r := m.s.try("volume", "snapshot", "disk", "--freeze"); r.code != 6 {
		t.Errorf("freeze a frozen file system: %+v", r)
	}
	_ = backup.Process.Kill()
	write(4)
}

func (m *mounted) checkGrowth() {
	t := m.s.t
	r := m.s.try("volume", "resize", "disk", "800M", "--grow-fs")
	if size := blockAttribute(m.at.Device, "size"); size != fmt.Sprint(800<<20/512) {
		t.Errorf("the device has %s sectors", size)
	}
	if strings.Contains(r.err, "Permission denied to resize") {
		t.Log("growing ext4 needs CAP_SYS_RESOURCE")
		return
	}
	var st syscall.Statfs_t
	if err := syscall.Statfs(m.dir, &st); r.code != 0 || err != nil || int64(st.Blocks)*st.Bsize < 600<<20 {
		t.Errorf("the file system has %d blocks of %d bytes, %v: %+v", st.Blocks, st.Bsize, err, r)
	}
}
