package fuse

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// pair is two mounts. The first began at the primary, and the second is a plain user's.
type pair [2]*crashing

func newPair(t *testing.T) pair {
	p := newPrimary(t)
	return pair{p.mount(false, Options{}).crashing(t), p.mountCrashing(t, false, Options{RemoteUser: &RemoteUser{}, Owner: "alice"})}
}

// crash ends the primary in the middle of its work, and recovers both mounts at the next one.
func (both pair) crash() {
	p := both[0].p
	for _, c := range both {
		_ = c.conn.Close() // The connection may be closed already.
	}
	p.f.Abort()
	for _, c := range both {
		c.awaitLoss()
	}
	p.open()
	if rand.IntN(2) == 0 {
		both.interruptRecovery()
	}
	var wg sync.WaitGroup
	var errs [2]error
	for i, c := range both {
		wg.Go(func() { errs[i] = c.reconnect() })
	}
	wg.Wait()
	no(p.t, errors.Join(errs[:]...))
}

// interruptRecovery crashes or stops the primary while the mounts recover, or while one waits for the other.
func (both pair) interruptRecovery() {
	p, late, stops := both[0].p, rand.IntN(4), rand.IntN(2) == 0
	var wg sync.WaitGroup
	for i, c := range both {
		if i != late {
			wg.Go(func() { _ = c.reconnect() }) // The next try shows whether the mount is lost.
		}
	}
	time.Sleep(rand.N(10 * time.Millisecond))
	if !stops {
		p.f.Abort()
	} else {
		no(p.t, p.f.Close(p.t.Context()))
	}
	wg.Wait()
	for _, c := range both {
		if c.paused == nil {
			c.disconnect()
		}
		<-c.over
	}
	p.t.Logf("a second fault; late: %d, stopped: %v, crashed mounts: %v %v", late, stops, both[0].paused.Crashed(), both[1].paused.Crashed())
	p.open()
}

// A primary that stops while one mount has replayed its journal leaves the other's to the next.
func TestStopDuringRecovery(t *testing.T) {
	both := newPair(t)
	p, shells := both[0].p, [2]*script{}
	for i, c := range both {
		shells[i] = startScript(t, c.Dir())
		shells[i].says(fmt.Sprintf("exec 3>%d; flock 3; echo kept >&3", i), "")
	}
	both[0].losing.Store(true)
	shells[0].begin("mkdir d")
	both[0].awaitLoss()
	both[1].disconnect()
	p.stopping = make(chan struct{})
	p.crash()
	close(p.stopping)
	if both[0].reconnect() == nil {
		t.Fatal("one mount has gone on without the other")
	}
	p.stopping = nil
	p.restart()
	onEach(t, make([]string, 2), 1, func(_ string, i, _ int) error { return both[i].reconnect() })
	shells[0].expect("")
	shells[1].says("cat 0 1; rmdir d", "kept kept")
}

// A mount that has resumed does not read the older states through which another's replay passes.
func TestReadDuringReplay(t *testing.T) {
	both := newPair(t)
	reader, writer := startScript(t, both[0].Dir()), both[1]
	writer.stopCheckpoints()
	writer.stopCheckpoints = func() {}
	startScript(t, writer.Dir()).says("echo old 1<>file; echo new 1<>file", "")
	writer.disconnect()
	writer.p.restart()
	both[0].pause()
	o := writer.o
	o.defaults("")
	s, err := newResponder(writer.p.f, o, link{}, writer.paused.ticket)
	no(t, err)
	defer s.end()
	_, err = s.negotiate(writer.paused.ticket.Init)
	no(t, errors.Join(err, both[0].reconnect()))
	list, _ := writer.paused.journal.plan()
	for _, e := range list[:len(list)-1] {
		_, err := s.recovery.replay(e.request(), e.answer[:e.answerLen])
		no(t, err)
	}
	reader.begin("cat file")
	time.Sleep(200 * time.Millisecond) // If the reader is not waiting by then, the test covers less.
	_, err = writer.paused.journal.replay(s.recovery, nil)
	no(t, err)
	reader.expect("new")
}

// through runs steps on both mounts concurrently, and through some crashes. It returns how many each has made.
func (both pair) through(t *testing.T, step func(mount int, dir string) error) (steps [2]int) {
	var stop atomic.Bool
	var counts [2]atomic.Int64
	failed := make(chan error, 2)
	for i, c := range both {
		go func(dir string) {
			var err error
			for err == nil && !stop.Load() {
				err = step(i, dir)
				counts[i].Add(1)
			}
			stop.Store(true)
			failed <- err
		}(c.Dir())
	}
	for range 5 {
		more := 10 + rand.Int64N(30)
		a, b := counts[0].Load()+more, counts[1].Load()+more
		for !stop.Load() && (counts[0].Load() < a || counts[1].Load() < b) {
			time.Sleep(time.Millisecond)
		}
		if rand.IntN(4) > 0 {
			both.crash()
			continue
		}
		both[0].disconnect()
		no(t, both[0].reconnect())
	}
	stop.Store(true)
	no(t, errors.Join(<-failed, <-failed))
	both.crash()
	no(t, both[0].p.f.Check(t.Context()))
	return [2]int{int(counts[0].Load()), int(counts[1].Load())}
}

// Two writers of different files lose nothing that they have not synced.
func TestWritersOfOwnFiles(t *testing.T) {
	tiertest.Extended(t)
	both, local, seed := newPair(t), t.TempDir(), tiertest.Seed(t)
	var changes [2]*rand.Rand
	for i, c := range both {
		changes[i] = rand.New(rand.NewPCG(seed, uint64(i)))
		no(t, errors.Join(os.Mkdir(fmt.Sprint(c.Dir(), "/", i), 0o700), os.Mkdir(fmt.Sprint(local, "/", i), 0o700)))
	}
	both.through(t, func(i int, dir string) error {
		change := randomChange(changes[i])
		if got, want := change(fmt.Sprint(dir, "/", i)), change(fmt.Sprint(local, "/", i)); !errors.Is(got, want) {
			return fmt.Errorf("a change returns %v, want %v", got, want)
		}
		return nil
	})
	if !maps.Equal(tree(t, both[0].p.mount(true, Options{}).Dir()), tree(t, local)) {
		t.Error("the file system differs from the local one")
	}
}

// Each append to a common file is there once, even where the lines cannot be told apart.
func TestWritersOfOneLog(t *testing.T) {
	tiertest.Extended(t)
	both := newPair(t)
	steps := both.through(t, func(_ int, dir string) error {
		return withFile(dir+"/log", unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND, func(fd int) error { _, err := unix.Write(fd, []byte("1234567\n")); return err })
	})
	got, err := os.ReadFile(both[0].p.mount(true, Options{}).Dir() + "/log")
	if no(t, err); string(got) != strings.Repeat("1234567\n", steps[0]+steps[1]) {
		t.Errorf("%d bytes after %v appends of 8", len(got), steps)
	}
}

// Locks exclude through crashes, and no update that was made under one is lost.
func TestWritersOfOneCounter(t *testing.T) {
	tiertest.Extended(t)
	both := newPair(t)
	var inside atomic.Bool
	var made atomic.Int64
	steps := both.through(t, func(_ int, dir string) error {
		return withFile(dir+"/counter", unix.O_RDWR|unix.O_CREAT, func(fd int) error {
			err := unix.Flock(fd, unix.LOCK_EX)
			for err == unix.EINTR {
				err = unix.Flock(fd, unix.LOCK_EX)
			}
			if err != nil || inside.Swap(true) {
				return fmt.Errorf("both have the lock, or none: %v", err)
			}
			text := make([]byte, 20)
			n, rerr := unix.Pread(fd, text, 0)
			count, _ := strconv.Atoi(string(text[:max(n, 0)])) // The file is empty at first.
			if want := made.Add(1) - 1; int64(count) != want {
				inside.Store(false)
				return fmt.Errorf("%s reads %q after %d steps: %v", dir, text[:max(n, 0)], want, rerr)
			}
			_, werr := unix.Pwrite(fd, []byte(strconv.Itoa(count+1)), 0)
			mark := unix.Mknod(fmt.Sprint(dir, "/", count), unix.S_IFREG|0o600, 0)
			inside.Store(false)
			return errors.Join(rerr, werr, mark, unix.Flock(fd, unix.LOCK_UN))
		})
	})
	dir := both[0].p.mount(true, Options{}).Dir()
	got, err := os.ReadFile(dir + "/counter")
	if no(t, err); string(got) != strconv.Itoa(steps[0]+steps[1]) || len(tree(t, dir)) != steps[0]+steps[1]+1 {
		t.Errorf("the counter is %s and there are %d files, after %v steps", got, len(tree(t, dir)), steps)
	}
}

// Neither an old write nor an old name comes back over another mount's newer one.
func TestReplaysKeepOrder(t *testing.T) {
	both := newPair(t)
	var shells [2]*script
	for i, c := range both {
		c.stopCheckpoints()
		c.stopCheckpoints = func() {}
		shells[i] = startScript(t, c.Dir())
	}
	for _, change := range []string{"echo %s 1<>data%d", "ln -sfT %s name%d"} {
		for i, s := range shells { // Either order of the replays would be wrong for one file.
			s.says(fmt.Sprintf(change, "old", i), "")
			shells[1-i].says(fmt.Sprintf(change, "new", i), "")
		}
	}
	both.crash()
	shells[0].says("cat data?; readlink name?", "new new new new")
}

// A change whose answer was lost is not made again over another client's later one.
func TestUnansweredOverwrites(t *testing.T) {
	for _, crash := range []bool{false, true} {
		for _, line := range []string{"echo mine 1<>file", "fallocate -p -l 4 file", "truncate -s 2 file"} {
			c := newCrashing(t, false)
			s := startScript(t, c.Dir())
			s.says("echo none >file", "")
			c.losing.Store(true)
			s.begin(line)
			c.awaitLoss()
			other := c.p.f.Attach(fs.ClientOptions{})
			file, err := other.Lookup(fs.Root, "file")
			no(t, errors.Join(err, other.Write(t.Context(), file.Ino, []byte("their"), 0, false), other.Fsync(t.Context(), file.Ino)))
			if crash {
				c.p.crash()
			}
			no(t, c.reconnect())
			s.expect("")
			s.says("cat file", "their")
		}
	}
}

// A mount that has no other client beside it still syncs what it will not replay.
func TestAppendAfterLostAnswer(t *testing.T) {
	c := newCrashing(t, false)
	s := startScript(t, c.Dir())
	s.says(": >log", "")
	c.losing.Store(true)
	s.begin("echo one >>log")
	c.awaitLoss()
	no(t, c.reconnect())
	s.expect("")
	s.says("echo two >>log", "")
	c.disconnect()
	c.p.crash()
	no(t, c.reconnect())
	s.says("cat log", "one two")
}

// A plain user's journal gives no permission that its requests would not have.
func TestGuestJournalIsScreened(t *testing.T) {
	for what, forge := range map[string]func(*ticket, []*entry){
		"a set-ID file": func(_ *ticket, list []*entry) {
			p := list[0].request()
			in := (*gofuse.CreateIn)(unsafe.Pointer(&p[0]))
			// The original request may be durable already.
			in.Mode, in.Unique, p[len(p)-2] = in.Mode|unix.S_ISUID, in.Unique+1000, 'b'
		},
		"a lock on a directory": func(t *ticket, _ []*entry) {
			t.Checkpoint.Locks = []fs.InodeLock{{Ino: fs.Root, Lock: fs.Lock{Kind: fs.WriteLock}}}
		},
		"another user's session": nil,
	} {
		c := newPrimary(t).mountCrashing(t, false, Options{RemoteUser: &RemoteUser{}, Owner: "alice"})
		c.stopCheckpoints()
		c.stopCheckpoints = func() {}
		startScript(t, c.Dir()).says(": >a", "")
		c.disconnect()
		c.p.crash()
		if list, _ := c.paused.journal.plan(); forge != nil {
			forge(c.paused.ticket, list)
		} else {
			c.o.Owner = "bob"
		}
		err := c.reconnect()
		if !errors.Is(err, ErrNotResumable) {
			t.Errorf("with %s the recovery returns %v", what, err)
		}
	}
}

// A new exclusive mount does not hold up the replay that it waits for.
func TestMountDuringRecovery(t *testing.T) {
	c := newCrashing(t, false)
	c.stopCheckpoints()
	c.stopCheckpoints = func() {}
	startScript(t, c.Dir()).says("echo late >a", "")
	s := c.beginRecovery()
	refused := make(chan error, 1)
	go func() {
		o := Options{Exclusive: true}
		o.defaults("")
		_, err := newResponder(c.p.f, o, link{}, nil)
		refused <- err
	}()
	time.Sleep(50 * time.Millisecond) // If the mount is not waiting by then, the test covers less.
	_, err := c.paused.journal.replay(s.recovery, nil)
	no(t, err)
	if err, got := <-refused, c.p.read("a"); !errors.Is(err, fs.ErrMounted) || got != "late\n" {
		t.Errorf("the new mount returns %v, and the file has %q", err, got)
	}
}
