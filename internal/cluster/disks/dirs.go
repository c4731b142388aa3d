package disks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/node"
)

// Dirs are the directories of a machine in which nodes can live. Any call may hang with its disk.
type Dirs interface {
	// Resolve returns the path of an existing directory, without symbolic links.
	Resolve(path string) (string, error)
	// Blank reports whether a directory is missing or has no node's identity.
	Blank(path string) bool
	// Foreign reports whether a directory is neither empty nor a node's.
	Foreign(path string) bool
	// Probe reads and writes a directory that holds a node. It ignores errors, which Open reports.
	Probe(path string)
	// Open opens a directory, and creates it first if create is set. The queue for reads may be nil.
	Open(path string, create bool, reads *host.Reads) (Dir, error)
	// Watch returns a function that fails once path leads to other files than those of its present node.
	Watch(path string) (unchanged func() error, err error)
}

// Dir is an open directory.
type Dir struct {
	FS          host.FS
	Close       func() error
	SharedFlush bool   // Syncing one file flushes the device's cache for all files.
	Device      uint64 // Device identifies the file system, or is 0 if that is unknown.
	Class       string // Class is the detected disk class, or empty.
}

// KernelDirs are the real Dirs.
type KernelDirs struct{}

// Resolve implements Dirs.
func (KernelDirs) Resolve(path string) (string, error) {
	path, err := filepath.EvalSymlinks(filepath.Clean(path))
	if err != nil {
		return "", err
	}
	info, err := os.Stat(path)
	if err == nil && !info.IsDir() {
		err = errors.New("not a directory")
	}
	return path, err
}

// Blank implements Dirs.
func (KernelDirs) Blank(path string) bool {
	_, err := os.Stat(filepath.Join(path, node.IdentityFile))
	return errors.Is(err, os.ErrNotExist)
}

// Foreign implements Dirs.
func (KernelDirs) Foreign(path string) bool {
	names, err := os.ReadDir(path)
	empty := err == nil && len(names) == 0
	return !empty && !onlyLost(names) && UsedDisk(path) != nil
}

// Probe implements Dirs.
func (KernelDirs) Probe(path string) {
	f, err := os.Open(filepath.Join(path, node.IdentityFile))
	if err != nil {
		return
	}
	_, _ = f.Read(make([]byte, 1))
	_ = f.Close()
	if dir, err := host.OpenDir(path); err == nil { // The page cache may have served the read; this writes to the disk.
		_ = dir.Close()
	}
}

// Open implements Dirs.
func (KernelDirs) Open(path string, create bool, reads *host.Reads) (Dir, error) {
	if create {
		if err := host.MkdirDurably(path); err != nil {
			return Dir{}, fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
		}
	}
	dir, err := host.OpenDirWith(path, host.DirOptions{Reads: reads})
	if err != nil {
		return Dir{}, err
	}
	device := deviceOf(path)
	return Dir{FS: dir, Close: dir.Close, SharedFlush: dir.WholeFlush(), Device: device, Class: detectClass(path, device)}, nil
}

// Watch implements Dirs.
func (KernelDirs) Watch(path string) (func() error, error) {
	first, err := stampOf(path)
	return func() error {
		now, err := stampOf(path)
		if err == nil && !(os.SameFile(first.identity, now.identity) && os.SameFile(first.segments, now.segments)) {
			err = errors.New("it was replaced by another directory")
		}
		return err
	}, err
}

// diskStamp identifies the files that make a directory a node.
type diskStamp struct{ identity, segments os.FileInfo }

func stampOf(path string) (s diskStamp, err error) {
	if s.identity, err = os.Stat(filepath.Join(path, node.IdentityFile)); err == nil {
		s.segments, err = os.Stat(filepath.Join(path, node.SegmentsDir))
	}
	return s, err
}

// deviceOf returns the device number of the file system that holds path, or 0.
func deviceOf(path string) uint64 {
	if st, err := os.Stat(path); err == nil {
		if sys, ok := st.Sys().(*syscall.Stat_t); ok {
			return sys.Dev
		}
	}
	return 0
}
