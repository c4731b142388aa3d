package fuse

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// threeMounts mounts a new file system at its primary, at another server, and as a plain user.
func threeMounts(t *testing.T) []string {
	p := newPrimary(t)
	return []string{p.mount(false, Options{}).Dir(), p.mount(true, Options{}).Dir(), p.mount(true, Options{RemoteUser: &RemoteUser{}}).Dir()}
}

func randomLockCall(rng *rand.Rand) lockCall {
	c := lockCall{Op: "fcntl", File: rng.IntN(2)}
	c.Lock = unix.Flock_t{Type: []int16{unix.F_RDLCK, unix.F_WRLCK, unix.F_UNLCK}[rng.IntN(3)], Start: rng.Int64N(12), Len: rng.Int64N(6)}
	switch n := rng.IntN(10); {
	case n < 1:
		c.Op = "reopen"
	case n < 3:
		c.Op, c.Cmd = "flock", []int{unix.LOCK_SH, unix.LOCK_EX, unix.LOCK_UN}[rng.IntN(3)]|unix.LOCK_NB
	case n < 7:
		c.Cmd = []int{unix.F_SETLK, unix.F_OFD_SETLK}[rng.IntN(2)]
	default:
		c.Cmd, c.Lock.Type = []int{unix.F_GETLK, unix.F_OFD_GETLK}[rng.IntN(2)], []int16{unix.F_RDLCK, unix.F_WRLCK}[rng.IntN(2)]
	}
	return c
}

// Random lock calls of four processes on three mounts come out as on a local file system.
func TestLocksAgainstLocal(t *testing.T) {
	if runsAsLocker() {
		return
	}
	tiertest.Standard(t)
	dirs, local, rng := threeMounts(t), t.TempDir(), rand.New(rand.NewPCG(tiertest.Seed(t), 1))
	lockers := []*locker{startLocker(t), startLocker(t), startLocker(t), startLocker(t)}
	both := func(who int, c lockCall) (got, want lockResult) {
		c.Path = dirs[who%len(dirs)] + "/file"
		got = lockers[who].call(c)
		c.Path, c.File = local+"/file", c.File+2
		return got, lockers[who].call(c)
	}
	for i := range 2 * len(lockers) {
		both(i/2, lockCall{Op: "reopen", File: i % 2})
	}
	for start := range int64(3) { // Adjacent locks are reported as one, which chance rarely asks for.
		both(0, lockCall{Op: "fcntl", Cmd: unix.F_SETLK, Lock: unix.Flock_t{Type: unix.F_WRLCK, Start: start, Len: 1}})
	}
	who, c := 1, lockCall{Op: "fcntl", Cmd: unix.F_GETLK, Lock: unix.Flock_t{Type: unix.F_RDLCK, Start: 1, Len: 1}}
	for step := range 3000 {
		got, want := both(who, c)
		got.Lock.Pid, want.Lock.Pid = 0, 0
		// Of several locks in the way, any may be reported.
		unique := want.Lock.Type == unix.F_WRLCK && c.Lock.Len == 1
		if !unique && want.Lock.Type != unix.F_UNLCK && got.Lock.Type != unix.F_UNLCK {
			got.Lock = want.Lock
		}
		if got != want {
			t.Fatalf("step %d, process %d: %+v returns %+v, want %+v", step, who, c, got, want)
		}
		who, c = rng.IntN(len(lockers)), randomLockCall(rng)
	}
}

// Of two processes that wait for each other, one gets EDEADLK with fcntl, and the lock with flock.
func TestLockDeadlocks(t *testing.T) {
	if runsAsLocker() {
		return
	}
	dirs, lockers := threeMounts(t), []*locker{startLocker(t), startLocker(t)}
	byteLock := func(at int) lockCall {
		return lockCall{Op: "fcntl", Cmd: unix.F_SETLKW, Lock: unix.Flock_t{Type: unix.F_WRLCK, Start: int64(at), Len: 1}}
	}
	for want, calls := range map[unix.Errno]func(who int) (first, second lockCall){
		unix.EDEADLK: func(who int) (_, _ lockCall) { return byteLock(who), byteLock(1 - who) },
		0: func(int) (_, _ lockCall) {
			return lockCall{Op: "flock", Cmd: unix.LOCK_SH}, lockCall{Op: "flock", Cmd: unix.LOCK_EX}
		},
	} {
		reopen := func(who int) lockCall { return lockCall{Op: "reopen", Path: fmt.Sprint(dirs[who], "/", int(want))} }
		for who, l := range lockers {
			first, _ := calls(who)
			l.call(reopen(who))
			l.call(first)
		}
		var got [2]lockResult
		onEach(t, dirs[:2], 1, func(_ string, who, _ int) (err error) {
			_, second := calls(who)
			got[who], err = lockers[who].try(second)
			if err == nil {
				_, err = lockers[who].try(reopen(who))
			}
			return err
		})
		if got[0].Errno+got[1].Errno != want {
			t.Errorf("the calls return %v, want one %d and one success", got, want)
		}
	}
}

// A refused conversion by flock has given up the old lock, and a recovery does not bring that back.
func TestRefusedConversionStaysUnlocked(t *testing.T) {
	c := newCrashing(t, false)
	s := startScript(t, c.Dir())
	s.says("exec 3>lock 4<lock; flock -s 3; flock -s 4; flock -n 3; echo $?; flock -u 4", "1")
	c.disconnect()
	c.p.crash()
	no(t, c.reconnect())
	s.says("flock -n 4; echo $?", "0")
}
