package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// flipStored damages the object of an unencrypted store that contains some bytes, and returns a
// function that repairs it.
func flipStored(t *testing.T, store string, needle []byte) (repair func()) {
	t.Helper()
	sizes, _, _ := storedFiles(t, filepath.Join(store, "packs"), "")
	for path := range sizes {
		data, err := os.ReadFile(path)
		must(t, err)
		if at := bytes.Index(data, needle); at >= 0 {
			flip := func() {
				data[at] ^= 1
				f, err := os.OpenFile(path, os.O_WRONLY, 0)
				must(t, err)
				_, err = f.WriteAt(data[at:at+1], int64(at))
				must(t, errors.Join(err, f.Close()))
			}
			flip()
			return flip
		}
	}
	t.Fatal("no object has the bytes")
	return nil
}

func (s *server) awaitOutput(text string, args ...string) {
	s.t.Helper()
	eventually(s.t, fmt.Sprintf("atoll %v says %q", args, text), func() bool { return strings.Contains(s.try(args...).out, text) })
}

func TestRemoteHoles(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	s, store := startServer(t), filepath.Join(tempDir(t), "store")
	s.atoll("remote", "add", "vault", store, "--unencrypted")
	holesInVolume(s, store)
	holesInFiles(s, store)
}

func holesInVolume(s *server, store string) {
	data := markedData(1, 2<<20)
	s.create("disk", "2M")
	s.writeVolume("disk", 0, data)
	s.atoll("remote", "copy", "vault", "disk")
	s.atoll("remote", "restore", "vault", "disk", "--as", "whole", "--allow-holes")
	repair := flipStored(s.t, store, data[1<<20:][:32])
	s.refuses(8, "--allow-holes", "remote", "restore", "vault", "disk", "--as", "rest")
	s.mentions("DAMAGED", "remote", "status")
	s.awaitOutput(`the newest copy of "disk" at remote vault is damaged`, "status")
	s.refuses(2, "named", "remote", "restore", "vault", "--all", "--allow-holes")
	s.refuses(10, "lost: 262144 bytes at offset 1048576", "remote", "restore", "vault", "disk", "--as", "rest", "--allow-holes")
	clear(data[1<<20:][:256<<10])
	if s.atoll("volume", "export", "rest", "-") != string(data) {
		s.t.Error("the restored volume differs outside its hole")
	}
	repair()
	s.atoll("remote", "verify", "vault")
	s.mentions(" ok ", "remote", "status")
}

func holesInFiles(s *server, store string) {
	src, files := filepath.Join(tempDir(s.t), "top"), map[string][]byte{}
	must(s.t, os.MkdirAll(filepath.Join(src, "sub"), 0o755))
	for i, size := range []int{17 << 20, 1 << 20, 1 << 20} {
		name := fmt.Sprint("sub/", i)
		files[name] = markedData(byte(10+i), size)
		must(s.t, os.WriteFile(filepath.Join(src, name), files[name], 0o644))
	}
	s.atoll("fs", "create", "files")
	s.atoll("cp", src, "files:/")
	s.atoll("remote", "copy", "vault", "files")
	flipStored(s.t, store, files["sub/0"][33<<19:][:32])
	flipStored(s.t, store, files["sub/2"][1<<19:][:32])

	s.mentions("every 168h, reading 2%", "remote", "scrub", "vault")
	s.refuses(2, "0 to 100", "remote", "scrub", "vault", "--percent", "101")
	s.atoll("remote", "scrub", "vault", "--percent", "100", "--now")
	s.awaitOutput("verification failed", "remote", "scrub", "vault")
	s.mentions("DAMAGED", "remote", "status")

	out := s.refuses(10, "file with holes", "remote", "restore", "vault", "files", "--as", "saved", "--allow-holes")
	for name, data := range files {
		if differs := s.atoll("cp", "saved:/top/"+name, "-") != string(data); differs != strings.Contains(out, " /top/"+name+"\n") {
			s.t.Errorf("%s differs: %v, but the list is:\n%s", name, differs, out)
		}
	}
	s.atoll("remote", "copy", "vault", "files")
	if out := s.atoll("remote", "status"); strings.Contains(out, "DAMAGED") || !strings.Contains(out, "1 damaged copy") {
		s.t.Errorf("after a new copy:\n%s", out)
	}
}

func TestRemoteFullStore(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	t.Parallel()
	disk := tempDir(t)
	must(t, unix.Mount("store", disk, "tmpfs", 0, "size=32m"))
	t.Cleanup(func() { must(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	fill := func() {
		f, err := os.CreateTemp(disk, "filler")
		must(t, err)
		defer f.Close()
		if _, err := f.Write(make([]byte, 32<<20)); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("the disk is not full: %v", err)
		}
	}
	s, store := startServer(t), filepath.Join(disk, "store")
	s.atoll("remote", "add", "vault", store, "--unencrypted")
	fullByOneCopy(s)
	fullWithUnfinished(s, store, fill)
	fullByRetention(s, store, fill)
}

func fullByOneCopy(s *server) {
	s.create("huge", "48M")
	s.writeVolume("huge", 0, markedData(1, 24<<20))
	s.writeVolume("huge", 24<<20, markedData(2, 24<<20))
	s.create("fits", "20M")
	s.writeVolume("fits", 0, markedData(3, 20<<20))
	s.refuses(9, "copied fits@1", "remote", "copy", "vault", "huge", "fits")
	if out := s.atoll("remote", "copies", "vault"); strings.Contains(out, "huge") {
		s.t.Errorf("the failed copy still takes space:\n%s", out)
	}
	s.atoll("remote", "forget", "vault", "fits", "-y")
}

// A new cluster makes space in a full store. Damage that was found meanwhile is not forgotten.
func fullWithUnfinished(s *server, store string, fill func()) {
	data := markedData(4, 1<<20)
	s.create("small", "1M")
	s.writeVolume("small", 0, data)
	s.atoll("remote", "copy", "vault", "small")
	task := s.remoteTask("copy", "vault", "huge", "--rate", "3M", "--detach")
	eventually(s.t, "the copy has stored a pack", func() bool {
		var out struct{ Unfinished []copyJSON }
		s.ask(&out, "remote", "copies", "vault")
		return len(out.Unfinished) == 1 && out.Unfinished[0].SentBytes > 0
	})
	s.atoll("task", "cancel", task.ID)
	fill()
	other := startServer(s.t)
	other.atoll("remote", "add", "vault", store, "--unencrypted")
	other.mentions("huge@2", "remote", "copies", "vault", "huge")
	other.atoll("remote", "restore", "vault", "small")
	wantSameVolume(other, "small", s, "small")
	other.mentions("unfinished copies hold", "remote", "prune", "vault")

	flipStored(s.t, store, data[:32])
	s.refuses(10, "lost", "remote", "restore", "vault", "small", "--as", "rest", "--allow-holes")
	s.mentions("DAMAGED", "remote", "status")
	other.atoll("remote", "prune", "vault", "--unfinished")
	s.mentions("again that the store had lost", "remote", "copy", "vault", "small")
	s.atoll("remote", "restore", "vault", "small", "--as", "again")
	wantSameVolume(s, "again", s, "small")
}

// awaitNewPeriod returns the interval of a retention rule whose present period has begun during the call.
func awaitNewPeriod(t *testing.T) string { return awaitPeriodFrom(t, 60) }

// awaitPeriodFrom is awaitNewPeriod for an interval of at least so many seconds.
func awaitPeriodFrom(t *testing.T, shortest int64) string {
	for start := time.Now().Unix() + 1; ; start++ {
		for seconds := shortest; seconds < 3e7; seconds++ {
			if start%seconds == 0 {
				eventually(t, "the period begins", func() bool { return time.Now().Unix() >= start })
				return fmt.Sprintf("every=%ds", seconds)
			}
		}
	}
}

func fullByRetention(s *server, store string, fill func()) {
	s.create("data", "1M")
	var period string
	for i := range 2 {
		if s.writeVolume("data", 0, markedData(byte(5+i), 1<<20)); i == 0 {
			s.atoll("schedule", "data", longRule(0))
		}
		period = awaitNewPeriod(s.t)
		s.atoll("remote", "schedule", "vault", "data", "--keep", period+":5")
		s.atoll("schedule", "data", longRule(i))
		eventually(s.t, fmt.Sprint("scheduled copy ", i+1), func() bool {
			return s.copyState("vault", "data").Version == i+1 && !strings.Contains(s.atoll("task", "ls"), "data@")
		})
	}
	fill()
	s.atoll("remote", "schedule", "vault", "data", "--keep", period+":1", "--yes")
	eventually(s.t, "retention frees space", func() bool {
		var stat unix.Statfs_t
		must(s.t, unix.Statfs(store, &stat))
		return int64(stat.Bavail)*stat.Bsize >= 900<<10 // Labels may take a little of the freed MiB.
	})
	if copies := s.copies("vault", "data"); len(copies) != 1 || copies[0].Version != 2 {
		s.t.Errorf("copies after retention: %+v", copies)
	}
}
