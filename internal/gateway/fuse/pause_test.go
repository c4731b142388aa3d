package fuse

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// primary opens a file system in one epoch after the other.
type primary struct {
	t      testing.TB
	v      *fstest.Volume
	f      *fs.FS
	epoch  uint64
	served sync.WaitGroup

	stopping chan struct{} // The next opening gets this as fs.Options.Stopping.
}

func newPrimary(t testing.TB) *primary {
	p := &primary{t: t, v: newVolume(t)}
	p.open()
	t.Cleanup(func() {
		no(t, p.f.Close(context.Background()))
		p.served.Wait()
	})
	return p
}

func (p *primary) open() {
	var err error
	p.epoch++
	p.f, err = fs.Open(p.t.Context(), p.v.Volume, fs.Options{Medium: 1, Epoch: p.epoch, ReadLeases: true, Stopping: p.stopping})
	no(p.t, err)
}

// restart pauses all mounts.
func (p *primary) restart() {
	no(p.t, p.f.Close(p.t.Context()))
	p.open()
}

// newVersionPrimary serves a version that has the file d/a.
func newVersionPrimary(t *testing.T) *primary {
	h, p := newHistory(t), &primary{t: t}
	h.backup("monday", "text")
	vol, end, err := h.v.Version(t.Context(), h.names["monday"])
	no(t, err)
	p.f, err = fs.Open(t.Context(), vol, fs.Options{Medium: 1, Version: 1})
	no(t, err)
	t.Cleanup(func() {
		no(t, p.f.Close(context.Background()))
		p.served.Wait()
		no(t, end(context.Background()))
	})
	return p
}

func connPair(t testing.TB) (local, remote net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	no(t, err)
	defer l.Close()
	local, err = net.Dial("tcp", l.Addr().String())
	no(t, err)
	remote, err = l.Accept()
	no(t, err)
	return local, remote
}

func (p *primary) dial(o Options) net.Conn {
	local, remote := connPair(p.t)
	f := p.f
	p.served.Go(func() { _ = Serve(context.Background(), f, remote, o) }) // The other end sees an error.
	return local
}

// moving is a mount that is paused and resumed.
type moving struct {
	*Mount
	p      *primary
	o      Options
	paused *Paused
}

func (p *primary) mount(remote bool, o Options) *moving {
	m, dir := &moving{p: p, o: o}, p.t.TempDir()
	var err error
	if remote {
		m.Mount, err = Relay(p.dial(o), dir, o)
	} else {
		m.Mount, err = New(p.f, dir, o)
	}
	no(p.t, err)
	p.t.Cleanup(func() {
		if m.paused != nil {
			m.paused.Cut()
		}
		no(p.t, m.Abort())
	})
	return m
}

func (m *moving) pause() {
	var err error
	m.paused, err = m.Pause()
	no(m.p.t, err)
}

func (m *moving) resume(remote bool) (err error) {
	var next *Mount
	if remote {
		next, err = m.paused.Relay(m.p.dial(m.o), m.o)
	} else {
		next, err = m.paused.Resume(m.p.f, m.o)
	}
	if err == nil {
		m.Mount, m.paused = next, nil
	}
	return err
}

// script is a shell in a directory. Only other processes use a mount that pauses: a file of this
// one would hold up every program that it starts.
type script struct {
	t   *testing.T
	in  *os.File
	out *os.File
}

func startScript(t *testing.T, dir string) *script {
	stdin, in, ierr := os.Pipe()
	out, stdout, oerr := os.Pipe()
	cmd := exec.Command("bash")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, stdout
	no(t, errors.Join(ierr, oerr, cmd.Start(), stdin.Close(), stdout.Close()))
	t.Cleanup(func() {
		_, _, _ = in.Close(), out.Close(), Clear(dir)
		_ = cmd.Wait()
	})
	s := &script{t, in, out}
	s.says("cd "+dir, "") // cmd.Dir would not do: this process may block until its child has called exec.
	return s
}

func (s *script) begin(line string) { fmt.Fprintf(s.in, "%s; echo '$'\n", line) }

// expect waits for the end of a line and checks its output.
func (s *script) expect(want string) {
	s.t.Helper()
	no(s.t, s.out.SetReadDeadline(time.Now().Add(2*time.Minute)))
	got, buf := "", make([]byte, 4096)
	for !strings.HasSuffix(got, "$\n") {
		n, err := s.out.Read(buf)
		no(s.t, err)
		got += string(buf[:n])
	}
	if got = strings.Join(strings.Fields(strings.TrimSuffix(got, "$\n")), " "); got != want {
		s.t.Fatalf("the shell says %q, want %q", got, want)
	}
}

func (s *script) says(line, want string) {
	s.t.Helper()
	s.begin(line)
	s.expect(want)
}

// Files and locks last wherever a mount began, and wherever it is resumed.
func TestResume(t *testing.T) {
	tiertest.Standard(t)
	p := newPrimary(t)
	mounts := []*moving{p.mount(false, Options{}), p.mount(true, Options{}), p.mount(true, Options{RemoteUser: &RemoteUser{}})}
	var shells []*script
	for i, m := range mounts {
		shells = append(shells, startScript(t, m.Dir()))
		shells[i].says(fmt.Sprintf("mkdir d%d; cd d%[1]d; exec 3>lock 4>gone 5<gone; flock 3; rm gone", i), "")
	}
	for round, remote := range []bool{true, false, true} {
		p.restart()
		for i, m := range mounts {
			m.pause()
			shells[i].begin(fmt.Sprint("echo ", round, " >&4; cat <&5; head -c 1100K /dev/zero >large; wc -c <large"))
		}
		for _, m := range mounts {
			no(t, m.resume(remote || m.o.RemoteUser != nil))
		}
		for _, s := range shells {
			s.expect(fmt.Sprint(round, " ", 1100<<10))
			s.says("for f in ../d?/lock; do flock -n $f true; echo $?; done", "1 1 1")
		}
	}
	for i, s := range shells {
		s.says("exec 3>&-", "")
		shells[(i+1)%len(shells)].says(fmt.Sprintf("flock ../d%d/lock echo free", i), "free")
	}
}

// The session of a mount of release 0.3.0, with the lease but not exclusive, ends instead of resuming.
func TestSharedLeaseIsNotResumed(t *testing.T) {
	f, o := newPrimary(t).f, Options{}
	c := f.Attach(fs.ClientOptions{Session: &fs.SessionOptions{}})
	c.Lease(func() {})
	c.Suspend()
	id, err := c.Park(nil)
	no(t, err)
	o.defaults("")
	_, err = newResponder(f, o, link{}, &ticket{Format: ticketFormat, Session: id, Root: o.Root, Lease: true})
	if !errors.Is(err, ErrNotResumable) || c.HasLease() {
		t.Errorf("the resume returns %v; the session has the lease: %v", err, c.HasLease())
	}
}

// A program that waits for a lock goes on waiting, and gets it.
func TestResumeWaiter(t *testing.T) {
	p := newPrimary(t)
	m := p.mount(true, Options{})
	s := startScript(t, m.Dir())
	s.says("exec 3>lock", "")
	holder := p.mount(true, Options{})
	held := startScript(t, holder.Dir())
	held.says("exec 3<lock; flock 3", "")
	s.begin("flock 3; echo $?")
	deadline := time.Now().Add(2 * time.Minute)
	for m.pause(); len(m.paused.ticket.Waiters) == 0; m.pause() {
		if time.Now().After(deadline) {
			t.Fatal("no request waits for the lock")
		}
		no(t, m.resume(true))
		_, err := os.Stat(m.Dir() + "/lock") // This gives the waiter time to block.
		no(t, err)
	}
	no(t, m.resume(false))
	held.says("flock -u 3", "")
	s.expect("0")
	held.says("flock -n 3; echo $?", "1")
}

func TestResumeInVersion(t *testing.T) {
	h := newHistory(t)
	h.backup("monday", "old")
	h.backup("tuesday", "new")
	p := &primary{t: t, f: h.raw.f}
	m := p.mount(false, Options{Versions: &Versions{List: h.list, Find: h.find, Open: h.open}})
	s := startScript(t, m.Dir())
	s.says("cd .versions/monday/d; exec 3<a; flock -s 3", "")
	m.pause()
	no(t, m.resume(false))
	s.says("cat ../../tuesday/d/a; echo; cat a", "new old")
}

// After a crash of the primary a paused exclusive mount is refused, and its programs get errors.
func TestResumeAfterCrash(t *testing.T) {
	p := newPrimary(t)
	m := p.mount(false, Options{Exclusive: true})
	s := startScript(t, m.Dir())
	s.says("exec 3>file; echo kept >&3", "")
	m.pause()
	if !IsPaused(m.Dir()) || !m.paused.Resumable() {
		t.Error("it does not look paused")
	}
	p.f.Abort()
	p.open()
	for _, remote := range []bool{false, true} {
		if err := m.resume(remote); !errors.Is(err, ErrNotResumable) {
			t.Fatalf("resumed: %v", err)
		}
	}
	s.begin("echo lost 2>&- >&3; echo $?")
	m.paused.Cut()
	m.paused = nil
	s.expect("1")
	startScript(t, p.mount(false, Options{}).Dir()).says("cat file", "kept") // A pause makes it durable.
}

// A relay that has the lease of a version and does not answer loses it, and so holds up no lock for long.
func TestSilentRelayLosesLease(t *testing.T) {
	tiertest.Extended(t)
	p := newVersionPrimary(t)
	m := p.mount(false, Options{ReadOnly: true})
	m.pause()
	conn := p.dial(Options{})
	defer conn.Close()
	no(t, presentTicket(conn, m.paused.ticket))
	c, lock := p.f.Attach(fs.ClientOptions{}), fs.Lock{Kind: fs.WriteLock, Flock: true}
	if err := c.Lock(t.Context(), fs.Root, lock, nil); err != fs.ErrLocked {
		t.Errorf("a lock that the relay's kernel may have: %v", err)
	}
	p.served.Wait()
	no(t, c.Lock(t.Context(), fs.Root, lock, nil))
}

// A holder gives up when its mount has waited too long.
func TestHolderGivesUp(t *testing.T) {
	if os.Getenv("ATOLL_TEST_HOLDER") != "" {
		no(t, RunHolder(t.Context()))
		return
	}
	m := newPrimary(t).mount(false, Options{})
	m.pause()
	holder, socket := exec.Command("/proc/self/exe", "-test.run=^TestHolderGivesUp$"), filepath.Join(t.TempDir(), "s")
	holder.Env = append(os.Environ(), "ATOLL_TEST_HOLDER=1")
	m.paused.until = time.Now()
	no(t, m.paused.Hold(holder, socket))
	m.paused = nil
	if err := unix.Mkdir(m.Dir()+"/d", 0o755); err != unix.ENOTCONN && err != unix.ECONNABORTED {
		t.Errorf("a directory is made: %v", err)
	}
	no(t, holder.Wait())
	if _, err := TakeHeld(nil, nil, socket, m.Dir()); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("taken from a holder that is gone: %v", err)
	}
}

// A guest's ticket gives no lease and no other session, and nonsense in it ends only that mount.
func TestGuestTickets(t *testing.T) {
	p := newPrimary(t)
	m := p.mount(true, Options{})
	m.pause()
	for what, change := range map[string]func(*ticket){
		"another's session": func(*ticket) {},
		"the lease":         func(t *ticket) { t.Lease = true },
		"no INIT":           func(t *ticket) { t.Init = nil },
		"a short waiter":    func(t *ticket) { t.Waiters = [][]byte{{1}} },
	} {
		bad := *m.paused.ticket
		change(&bad)
		conn := p.dial(Options{RemoteUser: &RemoteUser{}, Owner: "user a"})
		if presentTicket(conn, &bad) == nil {
			t.Errorf("resumed with %s", what)
		}
		no(t, conn.Close())
	}
	no(t, m.resume(true))
}

// BenchmarkPause measures how long a mount waits while its file system is closed and opened again.
func BenchmarkPause(b *testing.B) {
	for name, remote := range map[string]bool{"local": false, "remote": true} {
		b.Run(name, func(b *testing.B) {
			p := newPrimary(b)
			m := p.mount(false, Options{})
			for i := range 10_000 { // The kernel holds these nodes.
				no(b, unix.Mknod(fmt.Sprint(m.Dir(), "/", i), unix.S_IFREG|0o644, 0))
			}
			for b.Loop() {
				p.restart()
				m.pause()
				no(b, errors.Join(m.resume(remote), unix.Statfs(m.Dir(), new(unix.Statfs_t))))
			}
		})
	}
}
