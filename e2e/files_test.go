package e2e_test

import (
	"errors"
	iofs "io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/atollstore/atoll"
)

// Files go in and out without a mount: by the command line, by curl's ways, and as
// an fs.FS in Go; and come back from versions.
func TestFilesWithoutMount(t *testing.T) {
	s := startServer(t)
	s.atoll("fs", "create", "photos")
	src := filepath.Join(s.dir, "pics")
	write := func(name, text string) {
		t.Helper()
		name = filepath.Join(src, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	write("2023/a.jpg", "first")
	write("2024/b.jpg", strings.Repeat("second ", 2<<20)) // in pieces
	write("2024/c.txt", "third")
	want := func(got, text string) {
		t.Helper()
		if !strings.Contains(got, text) {
			t.Fatalf("no %q in %q", text, got)
		}
	}
	want(s.atoll("cp", src, "photos:/"), "3 files")
	want(s.atoll("cp", src, "photos:/", "--verify"), "3 already up to date")
	want(s.atoll("fs", "ls", "photos:/pics", "-r"), "2024/b.jpg")
	want(s.atoll("fs", "cat", "photos:/pics/*/*.txt"), "third")
	want(s.atoll("fs", "du", "photos:/"), "14 MiB")
	want(s.atoll("fs", "stats", "photos", "-n", "1", "--every", "100ms"), "lookup")
	want(metrics(t, s, "atoll_files_ops_total"), `{name="photos",op="write"}`)
	s.atoll("snapshot", "photos", "--name", "monday")
	s.atoll("fs", "rm", "-r", "photos:/pics/2024")
	if r := command(t, s.env, "piped", atollPath, "cp", "-", "photos:/pics/2023/a.jpg", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	want(s.atoll("fs", "changes", "photos@monday"), "- pics/2024/b.jpg\n")
	want(s.atoll("fs", "changes", "photos@monday:/pics/2023"), "M pics/2023/a.jpg\n")
	s.atoll("fs", "restore", "photos@monday:/pics/2024")
	want(s.atoll("cp", "photos:/pics/2023/a.jpg", "-"), "piped")
	want(s.atoll("fs", "cat", "photos@monday:/pics/2023/a.jpg"), "first")
	back := filepath.Join(s.dir, "back")
	s.atoll("cp", "photos@monday:/pics", back)
	want(run(t, "diff", "-r", src, back)+"same", "same")
	if r := s.try("fs", "cat", "photos:/none"); r.code != 3 {
		t.Errorf("what is not there ends with %d: %s", r.code, r.err)
	}
	if r := s.try("cp", src, "photos@monday:/x"); r.code == 0 {
		t.Error("a version was written to")
	}

	resp, err := http.Get("http://" + s.api() + "/fs/photos:/pics/2024/c.txt")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("a stranger gets %s", resp.Status)
	}

	c, err := atoll.Dial(t.Context(), atoll.Options{Server: s.socket()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	f := c.Files(t.Context(), "photos")
	if err := errors.Join(f.WriteFile("go/x", []byte("hello"), 0o600), f.Symlink("x", "go/link"), f.RemoveAll("pics/2024")); err != nil {
		t.Fatal(err)
	}
	if err := fstest.TestFS(f, "go/x", "pics/2023/a.jpg"); err != nil {
		t.Error(err)
	}
	if _, err := f.Open("none"); !errors.Is(err, iofs.ErrNotExist) || !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("what is not there: %v", err)
	}
	old, err := iofs.ReadFile(c.Files(t.Context(), "photos@monday"), "pics/2023/a.jpg")
	if err != nil || string(old) != "first" {
		t.Errorf("the version has %q, %v", old, err)
	}
}
