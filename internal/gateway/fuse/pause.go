package fuse

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A pause ends the serving of a mount between two requests. Every request that was read has been
// answered, except those that wait for a lock and so have changed nothing; the ticket has these.
// All others wait in the kernel. So nothing is applied twice, and the kernel need not resend.
//
// For a mount without the lease, a pause that goes wrong is a crash. It keeps its journal until it has
// the ticket, and then an empty one that begins at the ticket's checkpoint.

const (
	// pauseWait is how long a pause may take.
	pauseWait = 10 * time.Second
	// breakOffWait is how long falling back on the journal may take after that.
	breakOffWait = 2 * time.Second
	// maxBrokenReplays is how many replays may break off before the journal, not an outage, counts as the cause.
	maxBrokenReplays = 100
)

// ErrNotResumable says that a paused mount must be cut and made again.
var ErrNotResumable = fmt.Errorf("the mount cannot be resumed: %w", atoll.ErrConflict)

// ticketFormat changes when a mount of one release cannot go on under the next: with the meaning
// of node ids, for example, or with what mountOptions tells the kernel.
const ticketFormat = 1

// ticket is what the next responder needs besides the session in the file system.
type ticket struct {
	Format     int            `json:"format"`
	Session    uint64         `json:"session"`
	Root       uint64         `json:"root"`
	Lease      bool           `json:"lease,omitempty"`
	Init       []byte         `json:"init"`
	Locked     []uint64       `json:"locked,omitempty"`  // Closing these nodes releases locks.
	Waiters    [][]byte       `json:"waiters,omitempty"` // Waiters are the postponed requests.
	Versions   []savedSlot    `json:"versions,omitempty"`
	Fallback   *fs.Checkpoint `json:"fallback,omitempty"`   // Fallback serves a primary that does not have the session.
	Uncached   bool           `json:"uncached,omitempty"`   // The kernel's read leases have expired.
	DirectMaps bool           `json:"directMaps,omitempty"` // The kernel can map files that bypass its cache.

	// The ticket of a journal has these in the place of Session, Locked, Waiters and Versions.
	Checkpoint *fs.Checkpoint `json:"checkpoint,omitempty"`
	Version    bool           `json:"version,omitempty"`    // Version is set if a version is mounted.
	SafeCopies bool           `json:"safeCopies,omitempty"` // The primary makes a copy durable before its source changes.
}

// check rejects a ticket that no responder can have written.
func (t *ticket) check() error {
	for _, p := range t.Waiters {
		if len(p) < requestHeader || !mayPostpone(opcode(p)) || len(p) < int(userRequestSize(opcode(p))) {
			return fmt.Errorf("ticket with a request that cannot wait: %w", atoll.ErrInvalid)
		}
	}
	if len(t.Init) < requestHeader {
		return fmt.Errorf("ticket without INIT: %w", atoll.ErrInvalid)
	}
	return nil
}

// firstFileNumber is above the numbers of all files that were opened before a pause.
func firstFileNumber() uint64 { return uint64(time.Now().UnixNano()) }

// Paused is a mount that nobody serves. Programs that use it wait. Its methods must not be called
// concurrently. A successful Resume, Relay or Hold uses it up, and so does Cut.
type Paused struct {
	dir    string
	minor  int
	dev    endpoint
	locks  int // locks is the socket from mirror.stash.
	ticket *ticket
	since  time.Time // The kernel has got no read lease after this time.
	until  time.Time
	fence  *fence
	held   bool
	marker int // marker is the socket from markPaused.

	journal *journal
	replays int // replays counts those that a primary has let begin.
}

// Pause stops serving the mount and returns it, once, for another server or a later time. It may
// have paused by itself: see Lost. After an error, Cut it.
func (m *Mount) Pause() (*Paused, error) {
	m.pause()
	if p := m.takePaused(); p != nil {
		p.dir, p.marker = m.dir, markPaused(p.minor, p.journal.unsynced())
		return p, nil
	}
	return nil, fmt.Errorf("pause the mount on %s: %w", m.dir, ErrNotResumable)
}

func (m *Mount) pause() {
	m.pauseOnce.Do(func() {
		close(m.pausing)
		if m.endsWithin(pauseWait) {
			return
		}
		m.mu.Lock()
		breakOff := m.breakOff
		m.mu.Unlock()
		if breakOff != nil {
			breakOff()
			if m.endsWithin(breakOffWait) {
				return
			}
		}
		m.resumable.Store(false)
		m.log.Warn("mount not paused in time; its open files will return errors", "dur", pauseWait, "err", m.cut())
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.giveUp != nil {
			m.giveUp()
		}
	})
}

// Journaled reports whether the mount's journal is complete, which it needs to outlive its connection.
func (m *Mount) Journaled() bool { return m.journal.active() && m.journal.header.gap.Load() == 0 }

// endsWithin reports whether the mount is released or lost before a time has passed.
func (m *Mount) endsWithin(limit time.Duration) bool {
	select {
	case <-m.released:
	case <-m.lost:
	case <-time.After(limit):
		return false
	}
	return true
}

func (m *Mount) takePaused() *Paused {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.paused
	m.paused = nil
	return p
}

// dropPaused ends a pause that nobody has asked about.
func (m *Mount) dropPaused() {
	if p := m.takePaused(); p != nil {
		p.Cut()
	}
}

// Resumable reports whether the mount is still on its directory, and has not waited too long. An unmount that can
// wait for a replay does so, and such a mount is resumable too.
func (p *Paused) Resumable() bool {
	at := p.dev.find(p.dir)
	wanted := at != nil && at.minor == p.minor || hasBlockDevice(p.minor) && p.journal.unsynced()
	return wanted && time.Now().Before(p.until) && !p.dev.disconnected()
}

// Unmounted reports whether the directory has no mount of Atoll any more. It may be called after Cut.
func (p *Paused) Unmounted() bool { return p.dev.find(p.dir) == nil }

// Inherited reports whether another process has paused the mount.
func (p *Paused) Inherited() bool { return p.held }

// Deadline returns when programs have waited long enough.
func (p *Paused) Deadline() time.Time { return p.until }

// WaitFor lets programs wait so long from now on, in this process.
func (p *Paused) WaitFor(limit time.Duration) { p.until = time.Now().Add(limit) }

// OutwaitOutage takes the error of a try to resume. While the cluster is unavailable, programs go on waiting, for as
// long as the file system keeps the session.
func (p *Paused) OutwaitOutage(err error) {
	kinds := []error{atoll.ErrUnavailable, atoll.ErrUnreachable, atoll.ErrTimeout, context.DeadlineExceeded}
	outage := slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
	if outage && !p.ticket.Lease && p.replays < maxBrokenReplays && time.Since(p.since) < fs.MaxOutage {
		p.WaitFor(fs.MaxPause)
	}
}

// Cut ends the mount but leaves it in the tree, as Mount.Cut does.
func (p *Paused) Cut() {
	// Only root can abort. Closing has the same effect, once no starting child process has the device.
	_ = p.dev.abort(p.minor)
	p.close(false)
}

// close gives up this process's part of the mount. With held, a holder has the journal.
func (p *Paused) close(held bool) {
	p.journal.close(held)
	_ = p.dev.close() // Nothing was written, so an error loses nothing.
	closeAll([]int{p.locks, p.marker})
}

// pausedAddress is an abstract socket address that is bound while the mount of a number is paused. It also
// shows whether the mount has changes that are not durable.
func pausedAddress(minor int, unsynced bool) *unix.SockaddrUnix {
	name := fmt.Sprint("@atoll/paused-mount/", minor)
	if unsynced {
		name += "/unsynced"
	}
	return &unix.SockaddrUnix{Name: name}
}

// markPaused returns a socket that IsPaused finds for as long as it is open, or -1.
func markPaused(minor int, unsynced bool) int {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	if unix.Bind(fd, pausedAddress(minor, unsynced)) == nil {
		_ = unix.Listen(fd, unix.SOMAXCONN) // Without the marker, the mount merely looks slow.
	}
	return fd
}

// IsPaused reports whether the mount on a directory is paused. It asks the mount nothing.
func IsPaused(dir string) bool {
	at := find(dir)
	return at != nil && (at.marked(false) || at.marked(true))
}

// marked reports whether the mount's user has bound its pausedAddress.
func (at *place) marked(unsynced bool) bool {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	if unix.Connect(fd, pausedAddress(at.minor, unsynced)) != nil {
		return false
	}
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED) // Anybody can bind the address.
	return err == nil && strings.Contains(at.words+",", fmt.Sprintf(",user_id=%d,", peer.Uid))
}

// mount returns the Mount that takes over, with the locks of others that its kernel keeps.
func (p *Paused) mount(o Options) *Mount {
	m := newMount(p.dir, newDevice(p.dev, maxMessage), o)
	m.minor, m.fence, m.journal = p.minor, p.fence, p.journal
	m.resumable.Store(true)
	if p.ticket.Lease {
		m.mirror = newMirror(p.dir)
	}
	return m
}

// Crashed reports whether the mount has lost its server, and was not paused by it.
func (p *Paused) Crashed() bool { return p.ticket.Checkpoint != nil }

// failed returns the error of a try to resume. If the ticket was refused, the next try uses the journal.
func (p *Paused) failed(err error) error {
	if errors.Is(err, ErrNotResumable) && !p.Crashed() {
		if t := p.journal.replayable(); t != nil {
			p.ticket, err = t, fmt.Errorf("%v; trying its journal: %w", err, atoll.ErrUnavailable)
		}
	}
	return fmt.Errorf("resume the mount on %s: %w", p.dir, err)
}

// adopt is the last step of resuming that can fail. A mount that has crashed replays its journal.
func (p *Paused) adopt(m *Mount, primary replayer) (err error) {
	if p.Crashed() {
		p.replays++
		if p.ticket.Locked, err = p.journal.replay(primary, p.fence); err != nil {
			return err
		}
		if err := p.journal.resend(m.dev); err != nil {
			return err
		}
	}
	if m.mirror != nil {
		if err := m.mirror.unstash(p.locks); err != nil {
			return fmt.Errorf("take over locks: %v: %w", err, ErrNotResumable)
		}
	}
	closeAll([]int{p.locks, p.marker})
	return nil
}

// Resume serves the mount again, from a file system that is open here. After an error other than
// ErrNotResumable it may be tried again.
func (p *Paused) Resume(f *fs.FS, o Options) (*Mount, error) {
	o.defaults(p.dir)
	o.fence = p.fence
	m := p.mount(o)
	s, err := newResponder(f, o, m.link(), p.currentTicket())
	if err == nil {
		if _, err = s.negotiate(p.ticket.Init); err == nil {
			err = p.adopt(m, s.recovery)
		}
		if err != nil {
			s.abandoned = p.Crashed() && !errors.Is(err, ErrNotResumable)
			s.end()
		}
	}
	if err != nil {
		close(m.released) // A concurrent Close may be waiting for the mount to pause.
		return nil, p.failed(err)
	}
	m.serve(s, p.ticket)
	m.awaitCheckpoint()
	return m, nil
}

// Relay is Resume for a file system that Serve serves at the other end of a connection, which it
// takes over.
func (p *Paused) Relay(conn net.Conn, o Options) (*Mount, error) {
	o.defaults(p.dir)
	m := p.mount(o)
	err := presentTicket(conn, p.currentTicket())
	if err == nil {
		err = p.adopt(m, remoteRecovery{conn})
	}
	if err != nil {
		return nil, errors.Join(p.failed(err), conn.Close())
	}
	m.relay(conn, p.ticket)
	m.awaitCheckpoint()
	return m, nil
}
