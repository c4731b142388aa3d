package cluster

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// mountPoint is a directory on which a machine mounts a file system. The machine's clients share it.
type mountPoint struct {
	at          *machine
	name, dir   string
	flags       string
	kernel      *kernel // kernel is the latest mount.
	mustLast    *kernel // It is a finding if this mount is lost.
	clients     int
	established bool // A call to mount has succeeded, so the server keeps the directory mounted.
	retired     bool // The directory is being unmounted, and is never used again.
	turns       [fileCount]sync.Mutex
}

func (p *mountPoint) String() string {
	return fmt.Sprintf("%v:%s", p.at, strings.TrimPrefix(p.dir, workDir))
}

func (w *world) mountsOf(name string) []*mountPoint {
	return filter(w.mountPoints, func(p *mountPoint) bool { return p.name == name && !p.retired })
}

// dialMount mounts a file system, unless the machine has it already.
func dialMount(ctx context.Context, at *machine, name string) (connection, error) {
	w := at.w
	if !at.serves() {
		return nil, errRefused
	}
	here := filter(w.mountsOf(name), func(p *mountPoint) bool { return p.at == at })
	if len(here) == 0 {
		here = append(here, at.newMountPoint(name))
	}
	p := here[0]
	p.clients++
	if err := p.mount(ctx); err != nil {
		_ = p.Close()
		return nil, err
	}
	return p, nil
}

func (m *machine) newMountPoint(name string) *mountPoint {
	p := &mountPoint{at: m, name: name, dir: fmt.Sprintf("%s/%s.%d", workDir, name, m.w.nextID())}
	m.w.must("create a mount point", os.Mkdir(p.dir, 0o700))
	m.w.mountPoints = append(m.w.mountPoints, p)
	return p
}

func (p *mountPoint) mount(ctx context.Context) error {
	_, err := p.at.process.api.Mounts.Mount(ctx, &atollv1.MountRequest{Name: p.name, Dir: p.dir, Flags: p.flags})
	p.established = p.established || err == nil
	return err
}

// Close sometimes unmounts, so that mounts of all ages meet the faults.
func (p *mountPoint) Close() error {
	p.clients--
	keep := p.established && !strings.Contains(p.name, "@") && !p.at.w.oneIn(4)
	if p.clients == 0 && !keep {
		p.retired = true
		go p.unmount()
	}
	return nil
}

// unmount tries until a server that is not stopping has taken the directory off its list.
func (p *mountPoint) unmount() {
	for force := false; ; force = true {
		if p.at.serves() {
			err := unlessAbsent(call(p.at.w, p.at.process.api.Mounts.Unmount, &atollv1.UnmountRequest{Dir: p.dir, Force: force}))
			if err == nil && p.at.down == 0 {
				return
			}
		}
		time.Sleep(time.Second)
	}
}

// unmountAll frees a medium for its deletion. It does not wait for servers that are away.
func (w *world) unmountAll(name string) {
	for _, p := range w.mountsOf(name) {
		p.retired = true
		go p.unmount()
		time.Sleep(100 * time.Millisecond)
	}
}

// noteLoss counts a mount that was given up, now that its server mounts again.
func (p *mountPoint) noteLoss() {
	w := p.at.w
	w.logf("the mount on %v was lost", p)
	if p.mustLast == p.kernel {
		w.failf("the mount on %v is lost although only other machines have failed", p)
	}
	w.covered("mount lost")
}

// expectMountsToLast demands, until end is called, that the present mounts get through the failure of other machines.
func (w *world) expectMountsToLast(media []*medium, failing ...*machine) (end func()) {
	for _, m := range media {
		for _, p := range w.mountsOf(m.name) {
			if p.established && !slices.Contains(failing, p.at) {
				p.mustLast = p.kernel
			}
		}
	}
	return func() {
		for _, p := range w.mountPoints {
			p.mustLast = nil
		}
	}
}

// mayHaveWriteLease reports whether a machine's mount of the medium is creating a file, or has just created one.
func (m *medium) mayHaveWriteLease(at *machine) bool {
	return slices.ContainsFunc(m.w.mountsOf(m.name), func(p *mountPoint) bool {
		return p.at == at && p.kernel != nil && (p.kernel.creating > 0 || time.Since(p.kernel.created) < time.Second/4)
	})
}

// checkMounts demands that every mount of a file system is served again.
func (m *medium) checkMounts() {
	for _, p := range m.w.mountsOf(m.name) {
		m.w.within(statusLag, fmt.Sprint("the mount on ", p, " answers"), func() error {
			ctx, cancel := context.WithTimeout(m.w.ctx, requestLimit)
			defer cancel()
			return p.withFile(ctx, 0, (*kernel).statfs)
		})
	}
}
