package cluster

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/storage/node"
)

// diskModel is the speed of a kind of disk.
type diskModel struct {
	class          string
	seek, flush    time.Duration
	bytesPerSecond int64
}

var (
	ssd = diskModel{"ssd", 50 * time.Microsecond, 300 * time.Microsecond, 500e6}
	hdd = diskModel{"hdd", 8 * time.Millisecond, 8 * time.Millisecond, 150e6}
)

// disk is a device with one queue.
type disk struct {
	diskModel
	machine     *machine
	path        string
	sharedFlush bool
	files       *hosttest.Disk

	queue
	flushes, commits groupCommit
	headFile         string
	headAt           int64

	// These count the faults that are in force.
	slow, unmounted, noInodes int
}

func (d *disk) String() string { return d.machine.name + ":" + d.path }

func (m *machine) addDisk(model diskModel) *disk {
	w := m.w
	d := &disk{diskModel: model, machine: m, path: fmt.Sprintf("/simulated/disk%d", w.nextID()), sharedFlush: w.oneIn(2)}
	d.load(hosttest.NewDisk(w.rng.Uint64()))
	size := pick[int64](w, 1<<30, 1<<30, 3<<29, 3<<30) // Small disks have small segments.
	d.files.SetSize(size)
	if d.sharedFlush {
		d.files.ShareFlush()
	}
	m.disks = append(m.disks, d)
	w.logf("disk %v: %s of %s", d, d.class, atoll.FormatSize(size))
	return d
}

// load gives the disk new contents. Whoever still has the former ones gets errors.
func (d *disk) load(files *hosttest.Disk) {
	d.files = files
	files.Before = func(op host.Op, name string, off, n int64) error {
		if d.files == files {
			d.serve(op, name, off, n)
		}
		switch {
		case d.files != files:
			time.Sleep(time.Millisecond)
			return fmt.Errorf("%v %s: %w", op, name, atoll.ErrIO)
		case op == host.OpCreate && d.noInodes > 0:
			return fmt.Errorf("%v %s: %w", op, name, atoll.ErrNoSpace)
		}
		return nil
	}
}

// trackBytes is how far a request may skip ahead without a seek.
const trackBytes = 256 << 10

// serve takes the time of an operation, as ext4 on one of the rig's disks would. The kernel answers those on names
// from its caches.
func (d *disk) serve(op host.Op, name string, off, n int64) {
	if strings.HasSuffix(name, ".seg") {
		d.machine.w.segments[name] = true
	}
	switch op {
	case host.OpSync, host.OpSyncDir:
		d.machine.synced.count()
		d.machine.cpu.work(0)
		if op == host.OpSyncDir || d.files.NeedsJournal(name, off, n) {
			d.commitJournal()
		} else {
			d.flushCache()
		}
	case host.OpRead, host.OpWrite:
		d.machine.cpu.work(0)
		d.transfer(name, off, n)
	}
}

func (d *disk) transfer(name string, off, n int64) {
	cost := time.Duration(n * int64(time.Second) / d.bytesPerSecond)
	if name != d.headFile || off < d.headAt || off > d.headAt+trackBytes {
		cost += d.seek
	}
	d.headFile, d.headAt = name, off+n
	d.request(cost)
}

// flushCache shares a flush with all who wait for one, as Linux's block layer does.
func (d *disk) flushCache() { <-d.flushes.join(func() { d.request(d.flush) }) }

// commitJournal flushes before and after the commit record. All who wait share the commit.
func (d *disk) commitJournal() {
	<-d.commits.join(func() {
		d.headFile = ""
		d.occupy(d.seek)
		d.flushCache()
		d.flushCache()
	})
}

func (d *disk) request(cost time.Duration) {
	if d.slow > 0 {
		cost += 100 * time.Millisecond
	}
	d.occupy(cost)
}

// nodeID returns the node on the disk.
func (d *disk) nodeID() uint32 {
	id, err := node.ReadIdentity(d.files.Clone())
	d.machine.w.must("read the identity of "+d.String(), err)
	return uint32(id.Node)
}

// mounts are the disks as one process sees them.
type mounts struct{ *process }

func (m mounts) find(path string) *disk {
	for _, d := range m.machine.disks {
		if d.path == path && d.unmounted == 0 && !m.dead {
			return d
		}
	}
	return nil
}

func (mounts) Resolve(path string) (string, error) { return path, nil }
func (mounts) Foreign(string) bool                 { return false }

func (m mounts) Blank(path string) bool {
	d := m.find(path)
	if d == nil {
		return true
	}
	_, err := d.files.Open(node.IdentityFile)
	return errors.Is(err, atoll.ErrNotExist)
}

func (m mounts) Probe(path string) {
	if d := m.find(path); d != nil {
		d.occupy(d.flush)
	}
}

func (m mounts) Open(path string, _ bool, _ *host.Reads) (disks.Dir, error) {
	d := m.find(path)
	if d == nil {
		return disks.Dir{}, fmt.Errorf("open %s: %w", path, atoll.ErrNotExist)
	}
	return disks.Dir{FS: d.files, Close: func() error { return nil }, SharedFlush: d.sharedFlush, Device: uint64(m.machine.w.nextID()), Class: d.class}, nil
}

func (m mounts) Watch(path string) (func() error, error) {
	d := m.find(path)
	if d == nil {
		return nil, atoll.ErrNotExist
	}
	files := d.files
	return func() error {
		if d.files != files {
			return errors.New("it was unmounted")
		}
		return nil
	}, nil
}
