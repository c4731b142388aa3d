package fuse

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// dyingWait is how long a killed server may take to exit. One of its threads may wait for its own
// mount, which then has to end.
const dyingWait = 10 * time.Second

// standby is a holder that waits for its server to die.
type standby struct {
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
		err = copied.startHolder(holder, socket)
	}
	if err != nil {
		proxy.close()
		return err
	}
	s := &standby{holder, proxy, socket, make(chan struct{})}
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

// awaitCrash blocks a standby until its server has died. It reports whether the mount can be recovered then. It does
// not poll the device, which would wake it for every request.
func awaitCrash(ctx context.Context, minor int) bool {
	socket, err := unix.Dup(holderMarker)
	if err != nil || unix.SetNonblock(socket, true) != nil {
		return false
	}
	go serveNotices(os.NewFile(uintptr(socket), "server"), newDevice(endpoint{fd: holderDevice}, 0))
	server, alive := os.Getppid(), time.Now()
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: holderMarker}}, 1000)
		switch {
		case n > 0:
			j, err := openJournal(holderJournal)
			recoverable := err == nil && j.replayable() != nil
			if !recoverable {
				_ = cutDevice(holderDevice, minor) // There is nowhere to report an error.
			}
			return recoverable
		case ctx.Err() != nil, err != nil && err != unix.EINTR:
			return false
		case !dying(server):
			alive = time.Now()
		case time.Since(alive) > dyingWait:
			_ = cutDevice(holderDevice, minor) // There is nowhere to report an error.
			return false
		}
	}
}

// dying reports whether a process has been killed or has begun to exit.
func dying(pid int) bool {
	const flagsField, signalsField, exiting = 6, 28, 4 // Fields count from after the name; 4 is PF_EXITING.
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(fields) <= signalsField {
		return false
	}
	flags, _ := strconv.ParseUint(fields[flagsField], 10, 64)
	pending, _ := strconv.ParseUint(fields[signalsField], 10, 64)
	return flags&exiting != 0 || pending&(1<<(unix.SIGKILL-1)) != 0
}
