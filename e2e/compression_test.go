package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

type compressionJSON struct {
	Compress    bool
	Compression struct{ PlainBytes, StoredBytes, SavedBytes int64 }
}

// awaitCompression waits until compression saves so many bytes of a medium.
func (s *server) awaitCompression(name string, saved int64) (v compressionJSON) {
	s.t.Helper()
	eventually(s.t, name+" is compressed", func() bool {
		s.ask(&v, "volume", "info", name)
		return v.Compression.SavedBytes >= saved
	})
	return v
}

const compressibleBytes = 8 << 20

// fioCompressible runs fio's job, whose blocks carry their offset and checksum and shrink by 70 %.
func (s *server) fioCompressible(name string, args ...string) {
	s.t.Helper()
	job := []string{"--name=job", "--ioengine=nbd", "--uri=" + s.uri(name), "--bs=4k", "--iodepth=16", fmt.Sprint("--size=", compressibleBytes),
		"--verify=crc32c", "--verify_fatal=1", "--verify_state_save=0", "--buffer_compress_percentage=70", "--refill_buffers"}
	run(s.t, "fio", append(job, args...)...)
}

// holdsImage has fio verify each volume or version, and qemu-img compare it with an image.
func (s *server) holdsImage(image string, names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.fioCompressible(name, "--rw=read")
		run(s.t, "qemu-img", "compare", "-f", "raw", "-F", "raw", image, s.uri(name))
	}
}

// Outside programs find the same data after compression, wherever it goes and whatever is lost.
func TestCompression(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	need(t, "fio", "qemu-img")
	t.Run("replicas", func(t *testing.T) { t.Parallel(); testCompression(t, "replicas=3", false) })
	t.Run("coded and encrypted", func(t *testing.T) { t.Parallel(); testCompression(t, "ec=2+1", true) })
}

func testCompression(t *testing.T, redundancy string, encrypted bool) {
	dir, flags := tempDir(t), []string{"--spare", "0", "--disk-limit", "1G"}
	if key := filepath.Join(dir, "key"); encrypted {
		run(t, atollPath, "encryption", "keygen", key)
		flags = append(flags, "--key-file", key)
	}
	c := &cluster{t: t, nbd: true}
	controller := c.join("controller", flags...)
	s := c.join("node,gateway", append(flags, "--disk", filepath.Join(dir, "a"), "--disk", filepath.Join(dir, "b"))...)
	c.healthy(s, 3)
	first, second, meta := filepath.Join(dir, "first"), filepath.Join(dir, "second"), filepath.Join(dir, "atoll.meta")
	restart := func() { // This seals the segments and empties the caches.
		s.stop()
		s.start()
	}

	s.create("disk", fmt.Sprint(compressibleBytes, "B"), "--redundancy", redundancy)
	s.fioCompressible("disk", "--rw=randwrite", "--do_verify=0", "--end_fsync=1")
	run(t, "qemu-img", "convert", "-f", "raw", s.uri("disk"), first)
	s.atoll("snapshot", "disk@first")
	s.atoll("clone", "disk@first", "clone")
	s.fioCompressible("disk", "--rw=randwrite", "--do_verify=0", "--end_fsync=1", "--io_size=2M", "--randseed=7", "--randrepeat=0")
	run(t, "qemu-img", "convert", "-f", "raw", s.uri("disk"), second)
	s.holdsImage(first, "disk@first", "clone")
	s.atoll("cluster", "backup", meta)

	var estimate struct{ PlainBytes, StoredBytes int64 }
	s.ask(&estimate, "set", "disk", "--compress", "--dry-run")
	restart()
	s.atoll("set", "disk", "--compress")
	got := s.awaitCompression("disk", 6<<20).Compression
	if off := float64(estimate.StoredBytes)/float64(estimate.PlainBytes) - float64(got.StoredBytes)/float64(got.PlainBytes); off < -0.05 || off > 0.05 {
		t.Errorf("the estimate was %+v, and the result is %+v", estimate, got)
	}
	s.mentions("% saved", "info", "disk")
	s.mentions("SAVED", "du")
	intact := func() {
		t.Helper()
		s.holdsImage(first, "disk@first", "clone")
		s.holdsImage(second, "disk")
	}
	restart()
	intact()

	t.Log("a remote copy and a mirror")
	s.atoll("remote", "add", "vault", tempDir(t), "--unencrypted")
	s.atoll("remote", "copy", "vault", "disk")
	s.atoll("remote", "restore", "vault", "disk", "--as", "restored")
	s.holdsImage(second, "restored")
	if !s.awaitCompression("restored", 0).Compress {
		t.Error("the restored volume does not compress")
	}
	follower := startServer(t, "--spare", "0", "--disk-limit", "1G")
	follower.atoll("remote", "add", "east", "atoll://"+s.api(), "--credentials-file", filepath.Join(controller.data, "credential"))
	follower.atoll("mirror", "create", "shop", "east", "disk", "--interval", "1h", "--unencrypted")
	follower.atoll("mirror", "sync", "shop")
	follower.stop()
	follower.start()
	follower.atoll("set", "disk", "--compress")
	follower.awaitCompression("disk", 4<<20)
	follower.atoll("mirror", "sync", "shop")
	follower.holdsImage(second, "disk")
	follower.stop()

	t.Log("metadata from before the compression")
	s.kill()
	controller.kill()
	must(t, os.RemoveAll(controller.data))
	controller.atoll("cluster", "restore", meta, "--data", controller.data)
	controller.start()
	s.start()
	c.healthy(s, 3)
	intact()
	s.awaitCompression("disk", 5<<20)
	s.atoll("verify")
	restart()
	intact()

	t.Log("the log since the last checkpoint is lost on all disks")
	id := s.mediumID("disk")
	older := segmentsOf(t, id, dir, s.dir)
	run(t, "qemu-img", "convert", "-n", "-f", "raw", second, s.uri("disk")) // The contents stay the same, however much is lost.
	s.kill()
	controller.kill() // It is the primary if it opened the volume for upkeep during a restart of the other server.
	for _, file := range segmentsOf(t, id, dir, s.dir) {
		const secondOfLane = 1 << 20 // Only the lane for data gets larger segments here.
		info, err := os.Stat(file)
		if must(t, err); !slices.Contains(older, file) && info.Size() > secondOfLane {
			must(t, os.Remove(file))
		}
	}
	controller.start()
	s.start()
	eventually(t, "all nodes are up", func() bool {
		return !slices.ContainsFunc(s.nodes(), func(n nodeJSON) bool { return !n.Up })
	})
	s.mentions("the last writes", "volume", "recover", "disk", "--salvage", "--yes")
	intact()
}

func (s *server) mediumID(name string) string {
	var v struct{ ID string }
	s.ask(&v, "volume", "info", name)
	return v.ID
}

// segmentsOf lists a medium's segment files on the disks directly below some directories.
func segmentsOf(t *testing.T, id string, dirs ...string) (all []string) {
	for _, dir := range dirs {
		files, err := filepath.Glob(dir + "/*/*/*.seg")
		must(t, err)
		all = append(all, slices.DeleteFunc(files, func(file string) bool { return !strings.HasPrefix(filepath.Base(file), id) })...)
	}
	return all
}
