package e2e_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// attach --mkfs formats a volume only if it holds nothing but zeros.
func TestMkfsKeepsData(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "mkfs.ext4", "blkid", "losetup")
	s := startServer(t)
	prefix := fmt.Sprintf("e2e-mkfs-%x-", rand.Uint64()) // Attachments are noted for the whole machine.
	attach := func(name string) result {
		r := s.try("volume", "attach", prefix+name, "--mkfs", "ext4")
		if r.code == 0 {
			s.atoll("volume", "detach", prefix+name)
		}
		return r
	}
	refused := func(name, why string, want []byte, off int64) {
		t.Helper()
		if r := attach(name); r.code != 4 || !strings.Contains(r.err, why) {
			t.Errorf("%s: exit code %d, %s; want 4 and %q", name, r.code, r.err, why)
		}
		c, got := dial(t, s.uri(prefix+name)), make([]byte, len(want))
		defer c.Close()
		if err := c.ReadAt(t.Context(), got, off); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: its data are gone, %v", name, err)
		}
	}
	write := func(name, size string, p []byte, off int64) {
		c := dial(t, s.create(prefix+name, size, "--cache", "volatile"))
		t.Cleanup(func() { c.Close() }) // The connection stays open, so nothing flushes the write before the attach.
		if err := c.WriteAt(t.Context(), p, off, false); err != nil {
			t.Fatal(err)
		}
	}

	table := make([]byte, 4096)
	copy(table[446:], []byte{0, 0x20, 0x21, 0, 0x83, 0x28, 0x20, 0x08, 0, 0x08, 0, 0, 0, 0xf8, 0x01, 0})
	copy(table[510:], []byte{0x55, 0xaa})
	write("table", "64M", table, 0)
	refused("table", "partition table", table, 0)

	s.atoll("volume", "snapshot", prefix+"table")
	s.atoll("volume", "clone", prefix+"table@last", prefix+"clone")
	refused("clone", "partition table", table, 0)

	last := append(make([]byte, 4095), 1)
	write("last", "5G", last, 5<<30-4096)
	refused("last", fmt.Sprint("byte ", 5<<30-1), last, 5<<30-4096)

	write("zeros", "64M", make([]byte, 1<<20), 1<<20)
	if r := attach("zeros"); r.code != 0 || !strings.Contains(r.err, "was blank and is formatted") {
		t.Fatalf("a volume of zeros is not formatted, or that is not reported: %s", r.err)
	}
	c, super := dial(t, s.uri(prefix+"zeros")), make([]byte, 4096)
	defer c.Close()
	if err := c.ReadAt(t.Context(), super, 0); err != nil || string(super[1080:1082]) != "\x53\xef" {
		t.Fatalf("no superblock of ext4, %v", err)
	}

	s.create(prefix+"exclusive", "64M", "--exclusive")
	if r := attach("exclusive"); r.code != 0 {
		t.Errorf("an exclusive volume is not formatted: %s", r.err)
	}

	// A blkid that fails is no evidence that the file system is not there.
	if err := os.WriteFile(filepath.Join(s.dir, "blkid"), []byte("#!/bin/sh\nexit 4\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	s.env = append(s.env, "PATH="+s.dir+":"+os.Getenv("PATH"))
	refused("zeros", "blkid", super, 0)
}
