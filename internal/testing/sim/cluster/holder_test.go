package cluster

import (
	"os/exec"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// holder models the process that keeps a mount from one server to the next.
type holder struct {
	server  *process // server has the device, or is nil while only the holder does.
	state   []byte   // state is nil if there is no holder.
	journal int
	standby bool
	expiry  *time.Timer
}

// noHolderProcess switches a server's holders on. It never runs their command.
func noHolderProcess(string) *exec.Cmd { return nil }

func (w *world) mountPoint(dir string) *mountPoint {
	return w.mountPoints[slices.IndexFunc(w.mountPoints, func(p *mountPoint) bool { return p.dir == dir })]
}

// Mount implements fuse.Kernel.
func (p *process) Mount(dir string) fuse.Connection {
	k, point := newKernel(p.machine.w), p.machine.w.mountPoint(dir)
	if p.dead {
		k.abort()
		return deviceFile{k, p}
	}
	if old := point.kernel; old != nil && !old.unmounted {
		old.abort()
		if point.established && !point.retired {
			point.noteLoss()
		}
	}
	point.kernel, k.holder.server = k, p
	return deviceFile{k, p}
}

// TakeHeld implements fuse.Kernel.
func (p *process) TakeHeld(dir string) (fuse.Connection, []byte, int) {
	k := p.machine.w.mountPoint(dir).kernel
	if p.dead || k == nil || k.ended {
		return nil, nil, -1
	}
	held := k.holder
	held.expiry.Stop()
	k.holder, k.nonblocking = holder{server: p}, false
	k.w.covered("mount held")
	return deviceFile{k, p}, held.state, held.journal
}

// leaveMounts leaves the mounts of a process that has ended to their holders. These get copies of the journals,
// because the goroutines of a dead process go on.
func (p *process) leaveMounts() {
	for _, point := range p.machine.w.mountPoints {
		k := point.kernel
		if k == nil || k.ended || k.holder.server != p {
			continue
		}
		h := &k.holder
		if h.state == nil {
			k.abort()
			continue
		}
		h.server, h.journal, h.expiry = nil, k.w.copyMemory(h.journal), time.AfterFunc(fs.MaxPause, k.abort)
		k.changed.count()
	}
}

// copyMemory closes a sparse file in memory, and returns a copy.
func (w *world) copyMemory(from int) int {
	defer unix.Close(from)
	to, err := unix.MemfdCreate("journal", unix.MFD_CLOEXEC)
	w.must("copy a journal", err)
	size, _ := unix.Seek(from, 0, unix.SEEK_END)
	w.must("copy a journal", unix.Ftruncate(to, size))
	buf := make([]byte, 64<<10)
	for at, err := unix.Seek(from, 0, unix.SEEK_DATA); err == nil; at, err = unix.Seek(from, at, unix.SEEK_DATA) {
		n, err := unix.Pread(from, buf, at)
		w.must("read a journal", err)
		w.must("copy a journal", errorOf(unix.Pwrite(to, buf[:n], at)))
		at += int64(n)
	}
	return to
}

// loseMounts ends the mounts and holders of a machine that has lost its power.
func (m *machine) loseMounts() {
	for _, point := range m.w.mountPoints {
		if point.at == m && point.kernel != nil {
			point.kernel.unmounted = true
			point.kernel.abort()
		}
	}
}

// deviceFile is /dev/fuse as one process has it open. It implements fuse.Connection. A dead process has no effect.
type deviceFile struct {
	kernel  *kernel
	process *process
}

func (f deviceFile) Read(buf []byte) (int, error) { return f.kernel.read(f.process, buf) }
func (f deviceFile) Disconnected() bool           { return f.process.dead || f.kernel.ended }
func (f deviceFile) Mounted() bool                { return !f.kernel.unmounted }

func (f deviceFile) Write(message []byte) unix.Errno {
	if f.process.dead {
		return unix.ENODEV
	}
	return f.kernel.write(message)
}

func (f deviceFile) SetNonblock(on bool) {
	if !f.process.dead {
		f.kernel.nonblocking = on
		f.kernel.changed.count()
	}
}

func (f deviceFile) Abort() {
	if !f.process.dead {
		f.kernel.abort()
	}
}

func (f deviceFile) Unmount(flags int) error {
	if f.process.dead {
		return unix.EINVAL
	}
	return f.kernel.unmount(flags)
}

func (f deviceFile) Hold(state []byte, journal int, standby bool) {
	if f.process.dead {
		return
	}
	h := &f.kernel.holder
	if h.state == nil {
		var err error
		h.journal, err = unix.Dup(journal)
		f.kernel.w.must("keep a journal", err)
	}
	h.state, h.standby = state, standby
}

func (f deviceFile) Close() error {
	h := &f.kernel.holder
	if f.process.dead || h.state != nil && !h.standby {
		return nil
	}
	f.kernel.abort()
	if h.state == nil {
		return nil
	}
	h.state = nil
	return unix.Close(h.journal)
}
