package disks

import (
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/node"
)

// slowDirs take a minute to list their segments.
type slowDirs struct {
	KernelDirs
	devices map[string]uint64
}

func (s slowDirs) Open(path string, create bool, reads *host.Reads) (Dir, error) {
	dir, err := s.KernelDirs.Open(path, create, reads)
	slow := host.NewFault(dir.FS)
	slow.Inject(host.Rule{Ops: host.OpList, Path: node.SegmentsDir, Delay: time.Minute})
	dir.FS, dir.Device = slow, s.devices[path]
	return dir, err
}

// Disks open in parallel unless they share a file system. The copy of a disk is refused.
func TestDisksOpenInParallel(t *testing.T) {
	for device, want := range map[uint64]time.Duration{1: 2 * time.Minute, 2: time.Minute} {
		withDisks(t, func(t *testing.T, old *Set, a, b *Disk) {
			must(t, a.Node.Create(t.Context(), atoll.SegmentID{Medium: 1, Ordinal: 1, Copyset: 1}, 1, 64))
			must(t, old.Close())
			copied := t.TempDir()
			must(t, os.CopyFS(copied, os.DirFS(a.Path)))

			var advanced atomic.Bool
			o := old.opts
			o.Paths, o.Progress = []string{a.Path, copied, b.Path}, func() { advanced.Store(true) }
			o.Dirs = slowDirs{devices: map[string]uint64{a.Path: 1, b.Path: device}}
			d, began := New(o), time.Now()
			defer d.Close()
			must(t, d.OpenAll(t.Context()))
			took := time.Since(began).Round(time.Minute)
			if took != want || len(d.List()) != 2 || !advanced.Load() {
				t.Errorf("%d disks are open after %v, want 2 after %v; progress: %v", len(d.List()), took, want, advanced.Load())
			}
			if err := d.Missing()[copied].err; !errors.Is(err, atoll.ErrBusy) {
				t.Errorf("the copy: %v", err)
			}
		})
	}
}
