package virtualtest

import (
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/cluster/disks"
)

// timedDirs are real directories whose reads, writes and syncs take virtual time, so that other work interleaves
// with them, and a loop of requests lets the clock advance. No test cuts the power, so nothing is really synced.
type timedDirs struct{ disks.KernelDirs }

func (d timedDirs) Open(path string, create bool, _ *host.Reads) (disks.Dir, error) {
	dir, err := d.KernelDirs.Open(path, create, nil)
	dir.FS = timedFS{dir.FS}
	return dir, err
}

func awaitSync() { time.Sleep(current.between(500*time.Microsecond, 2*time.Millisecond)) }

func awaitTransfer(bytes int) {
	const timePerByte = 2 * time.Nanosecond
	time.Sleep(current.between(20*time.Microsecond, 100*time.Microsecond) + time.Duration(bytes)*timePerByte)
}

type timedFS struct{ host.FS }

func (fs timedFS) Open(name string) (host.File, error)   { return timed(fs.FS.Open(name)) }
func (fs timedFS) Create(name string) (host.File, error) { return timed(fs.FS.Create(name)) }

func (timedFS) SyncDir(string) error {
	awaitSync()
	return nil
}

type timedFile struct{ host.File }

func timed(f host.File, err error) (host.File, error) {
	if err != nil {
		return nil, err
	}
	return timedFile{f}, nil
}

func (f timedFile) ReadAt(p []byte, off int64) (int, error) {
	awaitTransfer(len(p))
	return f.File.ReadAt(p, off)
}

func (f timedFile) WriteAt(p []byte, off int64) (int, error) {
	awaitTransfer(len(p))
	return f.File.WriteAt(p, off)
}

func (f timedFile) WriteVec(v [][]byte, off int64, durable bool) error {
	bytes := 0
	for _, p := range v {
		bytes += len(p)
	}
	awaitTransfer(bytes)
	if durable {
		defer awaitSync()
	}
	return f.File.WriteVec(v, off, false)
}

func (timedFile) Sync() error {
	awaitSync()
	return nil
}
