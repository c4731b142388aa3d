package fuse

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/fuse/standby"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A connection of FUSE ends with its last descriptor. So a server that stops leaves each paused
// mount to a small process, the holder, which gives it to the next server and exits. It also
// exits when the mount is unmounted or has waited too long, and programs then get errors. For a
// server that may be killed, a holder stands by from the start (standby.go).

// A holder is started with these descriptors. It sends all but the first two. One more follows them for ownNamespace.
const (
	holderListener = 3
	holderMarker   = standby.Socket // For a standby, this is the socket of the server's noticeProxy.
	holderDevice   = standby.Device
	holderLocks    = 6
	holderState    = 7 // This file contains a heldState in JSON.
	holderJournal  = 8 // This is a placeholder if there is no journal.
)

// HolderBytes is about how much memory a standby has that it does not share with its server.
const HolderBytes = 2 << 20

const (
	// holderWait bounds a step of the exchange with a holder.
	holderWait = 30 * time.Second
	// maxHeldState bounds the size of an encoded heldState.
	maxHeldState = 64 << 20
)

// heldState is a Paused without its descriptors.
type heldState struct {
	Dir    string       `json:"dir"`
	Minor  int          `json:"minor"`
	Until  time.Time    `json:"until"`
	Ticket *ticket      `json:"ticket"` // Ticket is nil for a standby.
	Fenced []fencedFile `json:"fenced,omitempty"`
}

// Hold leaves the mount to a new process that calls RunHolder, and that TakeHeld finds at a
// socket's path. After an error, Cut it.
func (p *Paused) Hold(holder *exec.Cmd, socket string) error {
	if j := p.journal; j != nil {
		j.stopStandby()
	}
	err := p.startHolder(holder, socket)
	if err == nil {
		p.close(true)
	}
	return err
}

func (p *Paused) startHolder(holder *exec.Cmd, socket string) error {
	if p.dev.simulated != nil {
		state, err := json.Marshal(p.heldState())
		p.dev.simulated.Hold(state, p.journal.fd, p.ticket == nil)
		return err
	}
	files, err := p.holderFiles(socket)
	for _, f := range files {
		defer f.Close()
	}
	if err == nil {
		holder.ExtraFiles, holder.Dir = files, "/"
		holder.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		err = holder.Start()
	}
	if err != nil {
		_ = os.Remove(socket) // The socket may not exist.
		return fmt.Errorf("start a holder for the mount on %s: %w", p.dir, err)
	}
	return nil
}

func (p *Paused) holderFiles(socket string) (files []*os.File, err error) {
	_ = os.Remove(socket) // A holder that was killed leaves its socket behind.
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	defer l.Close()
	listener, err := l.File()
	if err != nil {
		return nil, err
	}
	files = append(files, listener)
	state, err := unix.MemfdCreate("mount", unix.MFD_CLOEXEC)
	if err != nil {
		return files, err
	}
	defer unix.Close(state)
	journal := state // The state file is the placeholder for a missing journal.
	if p.journal != nil {
		journal = p.journal.fd
	}
	fds := []int{p.marker, p.dev.fd, p.locks, state, journal}
	if namespace, err := ownNamespace(); err == nil { // After an error, no mount has a block device.
		fds = append(fds, int(namespace.Fd()))
	}
	for _, fd := range fds {
		dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return files, err
		}
		files = append(files, os.NewFile(uintptr(dup), "mount"))
	}
	return files, json.NewEncoder(files[holderState-holderListener]).Encode(p.heldState())
}

func (p *Paused) heldState() heldState {
	return heldState{p.dir, p.minor, p.until, p.ticket, p.fence.save()}
}

func readHeldState(state io.ReaderAt) (s heldState, err error) {
	if err := json.NewDecoder(io.NewSectionReader(state, 0, maxHeldState)).Decode(&s); err != nil {
		return s, fmt.Errorf("no state of a paused mount (%v): %w", err, atoll.ErrInvalid)
	}
	if s.Ticket == nil {
		return s, nil
	}
	return s, s.Ticket.check()
}

// RunHolder is the process that Hold starts. It returns when the mount was taken, unmounted or has
// waited too long, or when ctx ends. The process must exit then.
func RunHolder(ctx context.Context) error {
	var st unix.Stat_t
	if err := unix.Fstat(holderDevice, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFCHR {
		return fmt.Errorf("only a server can start a holder of a mount: %w", atoll.ErrInvalid)
	}
	state := os.NewFile(holderState, "state")
	defer state.Close()
	s, err := readHeldState(state)
	if err != nil {
		return err
	}
	if s.Ticket == nil && !awaitCrash(s.Minor) {
		return nil
	}
	j, _ := openJournal(holderJournal) // j is nil for the placeholder.
	unsynced := j.unsynced()
	if s.Ticket == nil {
		s.Until = time.Now().Add(fs.MaxPause)
		if marker := markPaused(s.Minor, unsynced); marker >= 0 {
			_, _ = unix.Dup3(marker, holderMarker, 0), unix.Close(marker) // Without the marker, the mount merely looks slow.
		}
	}
	ctx, cancel := context.WithTimeout(ctx, min(time.Until(s.Until), fs.MaxPause))
	defer cancel()
	for ctx.Err() == nil {
		polled := []unix.PollFd{{Fd: holderListener, Events: unix.POLLIN}, {Fd: holderDevice}}
		if _, err := unix.Poll(polled, 100); err != nil && err != unix.EINTR {
			break
		}
		// An unmount may wait for the connection. That lasts until the next server only if there is something to replay.
		if polled[1].Revents != 0 || hasBlockDevice(s.Minor) && !unsynced && !inTree(s.Minor) {
			break
		}
		if polled[0].Revents != 0 && handOver() {
			return nil
		}
	}
	_ = cutDevice(holderDevice, s.Minor) // A notice may keep the connection open, but only in a holder that may do this.
	return unix.Close(holderDevice)      // The device closes before the locks, whose files may be the mount's last users.
}

// handOver sends the mount to the process that has connected, if it runs as the same user.
func handOver() bool {
	conn, _, err := unix.Accept(holderListener)
	if err != nil {
		return false
	}
	if peer, err := unix.GetsockoptUcred(conn, unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil && int(peer.Uid) == os.Geteuid() &&
		unix.Sendmsg(conn, []byte{1}, unix.UnixRights(holderDevice, holderLocks, holderState, holderJournal), nil, unix.MSG_NOSIGNAL) == nil {
		// The server waits for conn to close, and binds its own marker. A notice may keep this process from exiting.
		closeAll([]int{holderMarker, holderListener, holderDevice, holderLocks, conn})
		return true
	}
	_ = unix.Close(conn)
	return false
}

// TakeHeld takes the mount on a directory from the holder at a socket's path, and removes the
// socket. It returns ErrNotExist if there is no holder. The Kernel is nil except in a simulation.
// The journal draws on memory, as with Options.Memory.
func TakeHeld(k Kernel, memory *budget.Share, socket, dir string) (*Paused, error) {
	if k != nil {
		return takeSimulated(k, memory, dir)
	}
	conn, err := net.DialTimeout("unix", socket, holderWait)
	_ = os.Remove(socket) // The socket may not exist.
	if err != nil {
		return nil, fmt.Errorf("no holder of the mount on %s: %v: %w", dir, err, atoll.ErrNotExist)
	}
	defer conn.Close()
	control := make([]byte, unix.CmsgSpace(4*4))
	n := 0
	if err = conn.SetDeadline(time.Now().Add(holderWait)); err == nil {
		_, n, _, _, err = conn.(*net.UnixConn).ReadMsgUnix(make([]byte, 1), control)
	}
	fds := receivedFiles(control[:max(n, 0)])
	if err != nil || len(fds) != 4 {
		closeAll(fds)
		return nil, fmt.Errorf("the holder of the mount on %s has sent %d descriptors (%v): %w", dir, len(fds), err, atoll.ErrUnavailable)
	}
	_, _ = io.Copy(io.Discard, conn) // The holder must close the device, or it would keep the mount alive if we crashed.
	state := os.NewFile(uintptr(fds[2]), "state")
	defer state.Close()
	return inherit(dir, endpoint{fd: fds[0]}, fds[1], state, fds[3], memory)
}

func takeSimulated(k Kernel, memory *budget.Share, dir string) (*Paused, error) {
	c, state, journal := k.TakeHeld(dir)
	if c == nil {
		return nil, atoll.ErrNotExist
	}
	locks, _ := (*mirror)(nil).stash() // After an error, a mount with the lease is not resumed.
	return inherit(dir, endpoint{fd: -1, simulated: c}, locks, bytes.NewReader(state), journal, memory)
}

// inherit returns the mount that a holder has sent. It takes over the descriptors.
func inherit(dir string, dev endpoint, locks int, state io.ReaderAt, journal int, memory *budget.Share) (*Paused, error) {
	s, err := readHeldState(state)
	if err == nil && hasBlockDevice(s.Minor) {
		_, err = ownNamespace()
	}
	if err == nil && s.Dir != dir {
		err = fmt.Errorf("it has the one on %s: %w", s.Dir, atoll.ErrInvalid)
	}
	j, jerr := openJournal(journal)
	if jerr != nil {
		closeAll([]int{journal})
	} else {
		j.takeOver(memory)
	}
	if err == nil && (s.Ticket == nil || s.Ticket.Checkpoint != nil) {
		s.Ticket, s.Until = j.replayable(), time.Now().Add(fs.MaxPause)
		if s.Ticket == nil {
			err = errors.Join(ErrNotResumable, jerr)
		}
	}
	if err != nil {
		j.close(false)
		_ = dev.close() // Nothing was written, so an error loses nothing.
		closeAll([]int{locks})
		return nil, fmt.Errorf("take the mount on %s from its holder: %w", dir, err)
	}
	return &Paused{dir: dir, minor: s.Minor, dev: dev, locks: locks, ticket: s.Ticket, since: time.Now(), until: s.Until, fence: restoreFence(dir, s.Fenced), journal: j, held: true, marker: markPaused(s.Minor, j.unsynced())}, nil
}

// receivedFiles returns the descriptors in the control data of a message.
func receivedFiles(control []byte) (fds []int) {
	messages, _ := unix.ParseSocketControlMessage(control) // The kernel wrote the data, so they are valid.
	for _, m := range messages {
		more, _ := unix.ParseUnixRights(&m)
		fds = append(fds, more...)
	}
	return fds
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd) // Nothing was written, so an error loses nothing.
	}
}
