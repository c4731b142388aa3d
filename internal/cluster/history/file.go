package history

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// minFree is the free space below which the file is not written: the catalog may share the disk.
const minFree = 64 << 20

// load reads the file. A missing one has no samples.
func load(path string) (series, error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	p, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	return Decode(p)
}

// save writes the file if there is something new. After a failure the old one stays.
func (r *Recorder) save() {
	r.mu.Lock()
	var encoded []byte
	if r.mu.unsaved {
		encoded, r.mu.unsaved = Encode(r.mu.samples), false
	}
	r.mu.Unlock()
	if encoded == nil {
		return
	}
	if err := store(r.path, encoded, minFree); err != nil {
		r.log.Warn("history not saved; it stays in memory", "file", r.path, "err", err)
		r.mu.Lock()
		r.mu.unsaved = true
		r.mu.Unlock()
	}
}

// store replaces a file if its disk has wantFree bytes free. It leaves no temporary file behind.
func store(path string, encoded []byte, wantFree int64) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(path), &disk); err != nil {
		return fmt.Errorf("ask for free space: %w", err)
	}
	if free := int64(disk.Bavail) * int64(disk.Bsize); free < wantFree {
		return fmt.Errorf("%s are free: %w", atoll.FormatSize(free), atoll.ErrNoSpace)
	}
	return host.WriteFile(path, encoded)
}
