package e2e_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// leaveFree grows a file in dir until its file system has only the given number of bytes free.
func leaveFree(t *testing.T, dir string, bytes int64) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "other"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for step := int64(4 << 20); step >= 4096; step /= 4 {
		for freeBytes(t, dir) >= bytes+step {
			end, _ := f.Seek(0, io.SeekEnd)
			if err := syscall.Fallocate(int(f.Fd()), 0, end, step); errors.Is(err, syscall.ENOSPC) {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func freeBytes(t *testing.T, dir string) int64 {
	t.Helper()
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	return int64(st.Bavail) * st.Bsize
}

// Another program fills the disk to the last block, before each step. Every way of deleting
// works and frees space, also after a crash.
func TestDiskFilledByAnother(t *testing.T) {
	t.Parallel()
	tiertest.Extended(t)
	needRoot(t)
	need(t, "mount", "umount", "losetup", "mkfs.ext4", "redis-cli")
	const each = 24 << 20
	port := strconv.Itoa(freePorts(t, 1))
	s := newServer(t, "--redis", "127.0.0.1:"+port)
	disk := filepath.Join(s.dir, "disk")
	s.args = append(s.args, "--disk", smallDisk(t, disk))
	s.start()
	defer s.stop()
	redis := func(want string, args ...string) {
		t.Helper()
		if r := command(t, s.env, "", "redis-cli", append([]string{"-p", port}, args...)...); strings.TrimSpace(r.out) != want {
			t.Fatalf("%v: %q %s, want %q", args, r.out, r.err, want)
		}
	}
	noise := func(n int) []byte {
		p := make([]byte, n)
		_, _ = rand.Read(p)
		return p
	}
	var keys []string
	for i := range 2 * each >> 20 {
		keys = append(keys, fmt.Sprintf("k%02d", i))
		if r := command(t, s.env, string(noise(1<<20)), "redis-cli", "-p", port, "-x", "SET", keys[i]); r.out != "OK\n" {
			t.Fatal(r.out, r.err)
		}
	}
	s.atoll("fs", "create", "files")
	if r := command(t, s.env, string(noise(each)), atollPath, "cp", "-", "files:/big", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	trim := func(name string) {
		c := dial(t, s.uri(name))
		defer c.Close()
		if err := c.Trim(t.Context(), 0, each, true); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"trimmed", "versioned", "removed"} {
		c := dial(t, s.create(name, "64M"))
		if err := errors.Join(c.WriteAt(t.Context(), noise(each), 0, true), c.Close()); err != nil {
			t.Fatal(err)
		}
	}
	s.atoll("snapshot", "versioned", "--name", "old")
	trim("versioned")
	s.stop() // A clean stop leaves no long log in the database.
	s.start()

	// held returns the bytes that the node stores, without its preallocated files.
	held := func() (sum int64) {
		files, _ := os.ReadDir(filepath.Join(disk, "node", "segments"))
		for _, f := range files {
			if info, err := f.Info(); err == nil {
				sum += info.Size()
			}
		}
		return sum
	}
	leaveFree(t, disk, 100<<20)
	eventually(t, "there is a ballast", func() bool {
		info, err := os.Stat(filepath.Join(disk, "node", "slots", "ballast"))
		return err == nil && info.Size() >= 12<<20
	})
	leaveFree(t, disk, 0)
	s.kill()
	s.start()
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"rm", func() { s.atoll("fs", "rm", "files:/big") }},
		{"DEL", func() { redis(strconv.Itoa(len(keys)/2), append([]string{"DEL"}, keys[:len(keys)/2]...)...) }},
		{"FLUSHDB", func() { redis("OK", "FLUSHDB") }},
		{"TRIM", func() { trim("trimmed") }},
		{"delete a version", func() { s.atoll("rm", "versioned@old") }},
		{"delete a medium", func() { s.atoll("rm", "removed", "--now", "--yes") }},
	} {
		before := int64(0)
		eventually(t, "the step before has freed all that it will", func() bool {
			before = held()
			time.Sleep(3 * time.Second)
			return held() == before
		})
		leaveFree(t, disk, 0)
		step.do()
		took := eventually(t, step.name+" frees space", func() bool { return held() < before-each/2 })
		t.Logf("%s freed space after %v", step.name, took)
	}
}
