package files

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// pausedState begins the state of a mount whose programs wait.
	pausedState = "paused"
	// A mount waits through a whole outage, since giving up breaks its open files. Paused.Resumable ends the wait sooner.
	resumeTimeout  = fs.MaxOutage + fs.MaxPause
	maxResumePause = 500 * time.Millisecond
)

func (m *fileMount) isPaused() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.paused
}

// place names a mount point among those of all servers.
func (f *Mounts) place(m *fileMount) string {
	machine, _ := os.Hostname() // If the name is not unique, a paused mount may lose its open files.
	machine = cmp.Or(f.opts.Hostname, machine)
	host := f.env.Session().Process().Host
	if host != machine {
		machine = host + "/" + machine
	}
	return fmt.Sprintf("%s:%s (%s)", machine, m.Dir, f.opts.Dir)
}

// journals returns the memory that the journals of this server's mounts share.
func (f *Mounts) journals() *budget.Share { return f.env.Memory.Share(budget.Journals) }

// hasStandbys reports whether a holder process runs for each mount.
func (f *Mounts) hasStandbys() bool { return f.opts.Holder != nil && !f.opts.Demo }

// holderSocket is where the holder of a mount listens. Its name is no longer than the API's socket's.
func (f *Mounts) holderSocket(m *fileMount) string {
	sum := sha256.Sum256([]byte(m.Dir))
	return filepath.Join(f.opts.Dir, fmt.Sprintf("m%x", sum[:4])[:8])
}

// pause stops serving a mount and leaves its file system. It returns nil if the mount is to be ended.
func (f *Mounts) pause(m *fileMount, now *mounted) *fuse.Paused {
	paused, err := now.Pause()
	if err != nil {
		return nil
	}
	now.stay.Leave()
	m.set(nil, pausedState)
	return paused
}

// leave deals with a paused mount that has been told to end. If the next server wants it, Drain
// calls hold.
func (f *Mounts) leave(m *fileMount, paused *fuse.Paused) {
	if m.keep && f.opts.Holder != nil {
		m.left = paused
		return
	}
	paused.Cut()
	f.clear(m)
}

// hold gives a mount that was left paused to a holder. All mounts must have ended or paused: a child
// that inherited a file on one that pauses could not close it, and so would never start.
func (f *Mounts) hold(m *fileMount) {
	if m.left == nil {
		return
	}
	if err := m.left.Hold(f.opts.Holder(m.Dir), f.holderSocket(m)); err != nil {
		f.log.Warn("mount not kept; its open files will return errors", "dir", m.Dir, "err", err)
		m.left.Cut()
		return
	}
	f.log.Info("mount paused until the next start", "dir", m.Dir, "until", m.left.Deadline().Format(time.RFC3339))
}

// takeHeld returns the mount that the last server has paused or left by a crash, or nil.
func (f *Mounts) takeHeld(m *fileMount) *fuse.Paused {
	paused, err := fuse.TakeHeld(f.opts.Kernel, f.journals(), f.holderSocket(m), m.Dir)
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		f.log.Warn("paused mount not taken over; mounting again", "dir", m.Dir, "err", err)
	}
	if paused != nil {
		m.set(nil, pausedState)
		f.guard(m, paused.Guard)
	}
	return paused
}

// guard starts a standby holder process for a mount. start is the mount's Guard method.
func (f *Mounts) guard(m *fileMount, start func(*exec.Cmd, string) error) {
	if !f.hasStandbys() {
		return
	}
	if err := start(f.opts.Holder(m.Dir), f.holderSocket(m)); err != nil {
		f.log.Warn("no holder stands by; a crash of this server ends the mount", "dir", m.Dir, "err", err)
	}
}

// resume serves a paused mount again, wherever its file system is by now. If that fails it aborts the mount, and the
// caller must mount again unless over is true.
func (f *Mounts) resume(m *fileMount, paused *fuse.Paused) (now *mounted, over bool) {
	ctx, cancel := f.untilEnd(m)
	defer cancel()
	err := fuse.ErrNotResumable
	stillWaiting := await.PrimaryWithin(ctx, resumeTimeout, maxResumePause, true, func() (await.Outcome, error) {
		if !paused.Resumable() {
			return await.Done, nil
		}
		now, err = f.attach(ctx, m, paused)
		if err == nil || errors.Is(err, fuse.ErrNotResumable) || errors.Is(err, atoll.ErrNotExist) {
			return await.Done, nil
		}
		paused.OutwaitOutage(err)
		m.set(nil, pausedState+": "+err.Error())
		return await.Unknown, err
	}) != nil
	switch {
	case err == nil:
		f.log.Info("mount resumed", "medium", m.Name, "dir", m.Dir, "crashed", paused.Crashed())
		return now, false
	case stillWaiting && ctx.Err() != nil:
		f.leave(m, paused)
		return nil, true
	}
	paused.Cut()
	if paused.Unmounted() && !paused.Inherited() { // The user has unmounted it.
		f.forget(m)
		return nil, true
	}
	f.log.Warn("mount not resumed; its open files return errors", "medium", m.Name, "dir", m.Dir, "err", err)
	m.set(nil, "the file system was restored or lost")
	return nil, false
}
