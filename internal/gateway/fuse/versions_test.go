package fuse

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// history is a mount with versions, in each of which the file d/a says something else.
type history struct {
	*Mount
	t      *testing.T
	v      *fstest.Volume
	hall   string
	opened atomic.Int64
	mu     sync.Mutex
	names  map[string]uint64
}

func newHistory(t *testing.T) *history {
	h := &history{t: t, v: newVolume(t), names: map[string]uint64{}}
	_, h.Mount = mountedWith(t, h.v, fs.Options{}, Options{Versions: &Versions{List: h.list, Find: h.find, Open: h.open}})
	h.hall = h.Dir() + "/" + VersionsDir
	no(t, os.Mkdir(h.Dir()+"/d", 0o755))
	return h
}

func (h *history) list() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Sorted(maps.Keys(h.names))
}

func (h *history) find(name string) (uint64, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.names[name] == 0 {
		return 0, fs.ErrNotExist
	}
	return h.names[name], nil
}

func (h *history) open(ctx context.Context, number uint64) (*fs.FS, func(), error) {
	vol, end, err := h.v.Version(ctx, number)
	if err != nil {
		return nil, nil, err
	}
	f, err := fs.Open(ctx, vol, fs.Options{})
	if err != nil {
		return nil, nil, errors.Join(err, end(ctx))
	}
	h.opened.Add(1)
	return f, func() {
		h.opened.Add(-1)
		if err := errors.Join(f.Close(context.Background()), end(context.Background())); err != nil {
			h.t.Error(err)
		}
	}, nil
}

// backup makes a version with a text, and has a name mean it.
func (h *history) backup(name, text string) {
	no(h.t, os.WriteFile(h.Dir()+"/d/a", []byte(text), 0o644))
	no(h.t, h.raw.f.Freeze(h.t.Context(), func(ctx context.Context) error {
		made, err := h.v.Backup(ctx, volume.BackupOptions{})
		h.mu.Lock()
		defer h.mu.Unlock()
		h.names[name] = made.Number
		return err
	}))
}

func (h *history) says(name, want string) error {
	if text, err := os.ReadFile(h.hall + "/" + name + "/d/a"); err != nil || string(text) != want {
		return fmt.Errorf("version %s says %q, %v; want %q", name, text, err, want)
	}
	return nil
}

// What a version had is there to be read, whatever happened since, and cannot be changed.
func TestVersions(t *testing.T) {
	tiertest.Standard(t)
	h := newHistory(t)
	h.backup("monday", "old")
	no(t, os.WriteFile(h.Dir()+"/d/a", []byte("newer"), 0o644))
	for range 2 {
		list, err := os.ReadDir(h.hall)
		if err != nil || len(list) != 1 || list[0].Name() != "monday" || !list[0].IsDir() {
			t.Fatalf("listed %v, %v", list, err)
		}
	}
	no(t, h.says("monday", "old"))
	d := h.hall + "/monday/d"
	if _, err := os.Stat(h.hall + "/tuesday"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a version that is not there: %v", err)
	}
	for what, err := range map[string]error{
		"write": putByte(d+"/a", 1), "create": putByte(d+"/b", 1), "truncate": os.Truncate(d+"/a", 0),
		"chmod": os.Chmod(d+"/a", 0), "remove": unix.Unlink(d + "/a"), "rename": os.Rename(d+"/a", d+"/b"),
		"link": os.Link(d+"/a", d+"/c"), "mkdir": os.Mkdir(d+"/e", 0o755), "setxattr": unix.Setxattr(d+"/a", "user.x", nil, 0),
		"make a version": os.Mkdir(h.hall+"/x", 0o755), "remove a version": unix.Rmdir(h.hall + "/monday"),
	} {
		if !errors.Is(err, unix.EROFS) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := os.Rename(d+"/a", h.Dir()+"/b"); !errors.Is(err, unix.EXDEV) {
		t.Errorf("moved out of a version: %v", err)
	}
	eventually(t, func() error { return h.says("monday", "old") }) // the kernel had taken the write
	for _, dir := range []string{d, h.Dir()} {
		if list, err := os.ReadDir(dir); err != nil || len(list) != 1 {
			t.Errorf("%s has %v, %v", dir, list, err)
		}
	}
	no(t, h.Unmount(false))
	if n := h.opened.Load(); n != 0 {
		t.Errorf("%d versions stay open", n)
	}
}

// A name means at once what it has come to mean. Few versions are open, and none for long, which
// who has a file of one open does not notice.
func TestVersionsComeAndGo(t *testing.T) {
	h := newHistory(t)
	h.backup("last", "first")
	fd, err := unix.Open(h.hall+"/last/d/a", unix.O_CLOEXEC, 0)
	no(t, err)
	for i := range openMost + 2 {
		h.backup("last", fmt.Sprint(i))
		no(t, h.says("last", fmt.Sprint(i)))
		if n := h.opened.Load(); n > openMost {
			t.Errorf("%d versions are open", n)
		}
	}
	h.mu.Lock()
	delete(h.names, "last")
	h.mu.Unlock()
	if _, err := os.Stat(h.hall + "/last/d/a"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a version that was deleted: %v", err)
	}
	p := h.raw.past
	p.tidy(false)
	p.tidy(false)
	if n := h.opened.Load(); n != 0 {
		t.Errorf("%d idle versions are open", n)
	}
	text := make([]byte, 10)
	if n, err := unix.Read(fd, text); err != nil || string(text[:n]) != "first" {
		t.Errorf("the file that was open says %q, %v", text, err)
	}
	no(t, unix.Close(fd))
	eventually(t, func() error {
		p.tidy(false)
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.slots) > 1 { // the kernel may remember the file
			return fmt.Errorf("%d versions keep their slots", len(p.slots))
		}
		return nil
	})
}
