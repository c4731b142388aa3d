package cli

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestLinkOfDevice(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux attaches volumes")
	}
	dir := t.TempDir()
	t.Setenv("ATOLL_RUNTIME_DIR", dir)
	t.Chdir(dir)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(errors.Join(os.Mkdir(AttachDir(), 0o700), os.WriteFile("file", nil, 0o600)))
	for _, name := range []string{"live", "killed", "old"} {
		must(os.Symlink("/dev/nbd0", name))
	}
	for _, at := range []Attachment{
		{Volume: "live", Link: "live", PID: os.Getpid()}, {Volume: "killed", Link: "killed"}, {Volume: "earlier", Link: "live"}, {Volume: "replaced", Link: "file"},
	} {
		at.Device, at.Link = "/dev/nbd0", filepath.Join(dir, at.Link)
		must(writeAttachment(at))
	}
	for path, want := range map[string]error{"live": atoll.ErrBusy, "file": atoll.ErrInvalid, "attach": atoll.ErrInvalid, "none/x": atoll.ErrInvalid, "old": nil, "new": nil} {
		if got, err := prepareLink(path); !errors.Is(err, want) || err == nil && got != filepath.Join(dir, path) {
			t.Errorf("--link %s: %q, %v; want %v", path, got, err, want)
		}
	}
	if left, err := filepath.Glob("*"); strings.Join(left, " ") != "attach file live" {
		t.Errorf("left are %q: %v", left, err)
	}
}

func TestHelperError(t *testing.T) {
	err := helperError("a warning\n"+`{"error":{"code":"NOT_SUPPORTED","message":"no driver: not supported","hint":"load it","exit":1}}`+"\n", os.ErrClosed)
	if err.Error() != "no driver: not supported" || api.Hint(err) != "load it" {
		t.Errorf("told: %v (%s)", err, api.Hint(err))
	}
	for _, kind := range atoll.Kinds() {
		err := helperError(`{"error":{"code":"`+api.KindName(kind)+`","message":"m"}}`, nil)
		if !errors.Is(err, kind) {
			t.Errorf("kind %v came back as %v", kind, errors.Unwrap(err))
		}
	}
	if err := helperError("panic: no\nexit 2\n", os.ErrClosed); !errors.Is(err, atoll.ErrUnavailable) || !strings.Contains(err.Error(), "panic: no") {
		t.Errorf("not JSON: %v", err)
	}
}
