package fuse

import (
	"fmt"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/gateway/fuse/standby"
)

// standbyProcess is a holder that waits for its server to die.
type standbyProcess struct {
	holder *exec.Cmd
	proxy  *noticeProxy // The holder learns of this process's end when the proxy's socket closes.
	socket string
	exited chan struct{}
}

// Guard starts a process that calls RunHolder, and keeps the mount if this one is killed. TakeHeld
// finds it at a socket's path then. It lasts through pauses, and is not started twice.
func (m *Mount) Guard(holder *exec.Cmd, socket string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if isClosed(m.released) {
		return nil
	}
	return (&Paused{dir: m.dir, minor: m.minor, dev: m.dev.endpoint, fence: m.fence, journal: m.journal}).Guard(holder, socket)
}

// Guard is Mount.Guard for a mount that is to be resumed.
func (p *Paused) Guard(holder *exec.Cmd, socket string) error {
	j := p.journal
	if j == nil || j.standby != nil && !isClosed(j.standby.exited) {
		return nil
	}
	j.stopStandby()
	if p.dev.simulated != nil {
		return (&Paused{dir: p.dir, dev: p.dev, journal: j}).startHolder(holder, socket)
	}
	proxy, watched, err := newNoticeProxy()
	if err != nil {
		return fmt.Errorf("start a holder for the mount on %s: %w", p.dir, err)
	}
	defer unix.Close(watched)
	locks, err := (*mirror)(nil).stash()
	if err == nil {
		defer unix.Close(locks)
		copied := &Paused{dir: p.dir, minor: p.minor, dev: p.dev, locks: locks, fence: p.fence, journal: j, marker: watched}
		holder.Env = append(holder.Environ(), standby.Environment()...)
		err = copied.startHolder(holder, socket)
	}
	if err != nil {
		proxy.close()
		return err
	}
	s := &standbyProcess{holder, proxy, socket, make(chan struct{})}
	go func() {
		_ = holder.Wait() // The holder is normally killed, so an error is expected.
		close(s.exited)
	}()
	j.standby = s
	if p.dev.mayAbort() { // A notice that waits keeps the connection open, so the holder must be able to end it.
		j.proxy.Store(proxy)
	}
	return nil
}

// stopStandby ends the holder, if there is one. One that is writing a notice exits once the mount is served or has ended.
func (j *journal) stopStandby() {
	s := j.standby
	if s == nil {
		return
	}
	j.standby = nil
	j.proxy.Store(nil)
	_ = s.holder.Process.Kill() // The holder may have exited.
	select {
	case <-s.exited:
	case <-time.After(time.Second):
	}
	s.proxy.close()
	_ = os.Remove(s.socket)
}

// awaitCrash blocks a standby until its server has died. It reports whether the mount can be recovered then, and
// otherwise ends it.
func awaitCrash(minor int) bool {
	if standby.Wait() {
		if j, err := openJournal(holderJournal); err == nil && j.replayable() != nil {
			return true
		}
	}
	_ = cutDevice(holderDevice, minor) // There is nowhere to report an error.
	return false
}
