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
	alive  *os.File // alive is a pipe to the holder. Only this process has the write end.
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
	if !j.active() || j.standby != nil && !isClosed(j.standby.exited) {
		return nil
	}
	j.standby.stop()
	j.standby = nil
	if p.dev.simulated != nil {
		return (&Paused{dir: p.dir, dev: p.dev, journal: j}).startHolder(holder, socket)
	}
	watched, alive, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("start a holder for the mount on %s: %w", p.dir, err)
	}
	defer watched.Close()
	locks, err := (*mirror)(nil).stash()
	if err == nil {
		defer unix.Close(locks)
		copied := &Paused{dir: p.dir, minor: p.minor, dev: p.dev, locks: locks, fence: p.fence, journal: j, marker: int(watched.Fd())}
		err = copied.startHolder(holder, socket)
	}
	if err != nil {
		_ = alive.Close()
		return err
	}
	s := &standby{holder, alive, socket, make(chan struct{})}
	go func() {
		_ = holder.Wait() // The holder is normally killed, so an error is expected.
		close(s.exited)
	}()
	j.standby = s
	return nil
}

// stop ends the holder, if there is one.
func (s *standby) stop() {
	if s == nil {
		return
	}
	_ = s.holder.Process.Kill() // The holder may have exited.
	<-s.exited
	_, _ = s.alive.Close(), os.Remove(s.socket)
}

// awaitCrash blocks a standby until its server has died. It reports whether the mount can be recovered then. It does
// not poll the device, which would wake it for every request.
func awaitCrash(ctx context.Context, minor int) bool {
	server, alive := os.Getppid(), time.Now()
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: holderMarker}}, 1000)
		switch {
		case n > 0:
			j, err := openJournal(holderJournal)
			return err == nil && j.replayable() != nil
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
