package fs

import (
	"fmt"
	"math"
	"math/rand/v2"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// interrupted ends the steps of a model at the first call that an injected fault makes fail.
type interrupted struct{}

// tolerate is the part of same that knows of faults: a call may fail with one of these errors,
// but give no other answer than the model's.
func (m *model) tolerate(got, want syscall.Errno) {
	if m.faulty && got != want && (got == syscall.EIO || got == syscall.ENOSPC || got == syscall.ETIMEDOUT) {
		m.note("failed with %v", got)
		panic(interrupted{})
	}
}

// untilFault runs fn until a call fails.
func (m *model) untilFault(fn func()) {
	m.faulty = true
	defer func() {
		m.faulty = false
		if r := recover(); r != nil && r != (interrupted{}) {
			panic(r)
		}
	}()
	fn()
}

// recoverFromFault checks a file system whose faults have ended. One that has not failed has all
// that it acknowledged and can make it durable. One that has failed answers nothing, and is
// after reopening as after a crash.
func (m *model) recoverFromFault() {
	if m.f.Err() == nil {
		m.note("go on")
		m.compare()
		m.check()
		m.synced()
		m.keep(true)
	} else if err := m.c.ReadDir(Root, 0, func(*Entry) bool { return true }); Errno(err) != syscall.EIO {
		m.fatal("listing of a file system that has failed: %v", err)
	}
	m.crash()
	m.compare()
}

// eachFault runs a script of a model again and again, each time with a fault at a later call,
// until the script ends before that. Without ATOLL_LONG it takes every stride'th call.
func eachFault(t *testing.T, stride int64, script func(m *model, skip int64) (hit bool)) {
	seeds := uint64(1)
	if tiertest.FullSize() {
		seeds, stride = 6, 1
	}
	for seed := range seeds {
		skip := int64(0)
		for hit := true; hit && !t.Failed() && skip < 2000; skip += stride { // -run may leave all out.
			t.Run(fmt.Sprint(seed, "/", skip), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := mediumtest.NewCluster(t, 3)
					defer c.Close()
					m := &model{t: t, rng: rand.New(rand.NewPCG(seed, 2)), v: fstest.NewUncached(t, c), most: 18, uncached: true}
					m.root = &node{ino: Root, mode: modeDir | 0o755, kids: map[string]*node{}, attrs: map[string]string{}}
					m.open()
					defer func() { // This cleans up after a failure.
						m.f.Abort()
						m.v.Abort()
					}()
					m.keep(true)
					hit = script(m, skip)
					m.close()
					m.v.Close()
				})
			})
		}
		if skip < 20 && !t.Failed() {
			t.Errorf("seed %d: the script makes only %d calls", seed, skip)
		}
	}
}

// For each n, all writes to the medium from the nth on fail for lack of space.
func TestNoSpaceAtEveryWrite(t *testing.T) {
	tiertest.Standard(t)
	eachFault(t, 1, func(m *model, skip int64) bool {
		m.v.Writes.Arm(skip, math.MaxInt32)
		m.untilFault(func() {
			for range 100 {
				m.step()
			}
		})
		hit := m.v.Writes.Hit()
		m.untilFault(func() { m.compareTree() }) // Reading needs no space.
		m.v.Writes.Clear()
		time.Sleep(5 * time.Second)
		m.recoverFromFault()
		return hit
	})
}

// Each read from the medium fails in turn, as if its segment did not exist.
func TestErrorAtEveryRead(t *testing.T) {
	tiertest.Standard(t)
	eachFault(t, 3, func(m *model, skip int64) bool {
		for range 80 {
			m.step()
		}
		m.same(m.f.Sync(m.ctx()), 0)
		m.same(m.f.index.Flush(), 0) // The flush makes the index read from its tables.
		m.synced()
		m.keep(true)
		m.crash()
		m.v.Reads.Arm(skip, 1)
		m.untilFault(func() {
			for range 40 {
				m.step()
			}
		})
		hit := m.v.Reads.Hit()
		m.v.Reads.Clear()
		time.Sleep(5 * time.Second)
		m.recoverFromFault()
		return hit
	})
}

// Totals reach the root although a read failed on their way there.
func TestTotalsAfterReadError(t *testing.T) {
	tiertest.Standard(t)
	eachFault(t, 5, func(m *model, skip int64) bool {
		deepest := uint64(Root)
		for range 12 {
			deepest = made(m.t, m.c, deepest, "d", modeDir, 0)
		}
		m.same(m.f.fold(m.ctx()), 0)
		m.same(m.f.index.Flush(), 0)
		no(m.t, m.c.Fsync(m.ctx(), made(m.t, m.c, deepest, "a", modeReg, 100)))
		m.v.Reads.Arm(skip, 1)
		_ = m.f.fold(m.ctx()) // The call may fail or succeed.
		hit := m.v.Reads.Hit()
		m.v.Reads.Clear()
		if u, err := m.c.Usage(m.ctx(), Root); err != nil || u.Size != 100 {
			m.t.Errorf("the root has %+v, %v", u, err)
		}
		return hit
	})
}
