package fuse

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/budget"
)

// writebackKernel queues small WRITEs for each notice, and then takes a moment.
type writebackKernel struct{ queuedKernel }

func (k writebackKernel) Write([]byte) unix.Errno {
	for range cap(k.requests) {
		k.requests <- append(message(opWrite, 2), make([]byte, 4096)...)
	}
	time.Sleep(fullWait / 10)
	return 0
}

// fullDevice returns a device whose window is full.
func fullDevice(e endpoint) *device {
	share, d := budget.NewCacheShare(budget.MountRequests, 1), newDevice(e, maxMessage)
	d.intake = intake{share.NewWindow(windowFloor), share}
	d.intake.Add(2 * windowFloor)
	return d
}

// The WRITEs that a notice causes are read immediately, although the requests that wait for it fill the window.
func TestFullWindowLetsPagesBeWrittenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes = 50
		k := writebackKernel{queuedKernel{requests: make(chan []byte, writes)}}
		m := &Mount{dev: fullDevice(endpoint{fd: -1, simulated: k})}
		var handled atomic.Int64
		m.dev.start(func([]byte) { handled.Add(1) }, 0)
		synctest.Wait()
		kernel := &notifier{send: func(p []byte) unix.Errno { return m.link().revoke(t.Context(), p) }}
		if st := kernel.InodeNotify(2, 0, 0); !st.Ok() || handled.Load() != writes {
			t.Errorf("%d of %d writes were read during the notice: %v", handled.Load(), writes, st)
		}
		if kernel.InodeNotify(2, -1, 0); handled.Load() > writes+minIdle+int64(m.dev.maxIdle) {
			t.Errorf("%d writes were read during a notice about attributes", handled.Load()-writes)
		}
		close(k.requests)
		m.dev.readers.Wait()
	})
}

// An unlock waits for the writebacks that a full window has left in the kernel.
func TestUnlockDrainsTheKernel(t *testing.T) {
	f := newLockedFile(t)
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	no(t, err)
	defer unix.Close(fds[0])
	defer unix.Close(fds[1])
	d := fullDevice(endpoint{fd: fds[0]})
	f.pages.s.link.drain = (&Mount{dev: d}).link().drain
	if !f.lock(unix.F_WRLCK, 0, 9).Ok() {
		t.Fatal("the lock is refused")
	}
	done := d.hurry()
	d.awaitWindow()
	done()
	_, err = unix.Write(fds[1], message(opWrite, 2))
	no(t, err)
	unlocked := make(chan bool, 1)
	go func() { unlocked <- f.lock(unix.F_UNLCK, 0, 9).Ok() }()
	time.Sleep(50 * time.Millisecond) // If the unlock is not waiting by then, the test covers less.
	if len(f.c.Locked()) == 0 {
		t.Error("the lock has ended before the write was read")
	}
	_, err = unix.Read(fds[0], make([]byte, smallRequest))
	no(t, err)
	if !<-unlocked {
		t.Error("the unlock has failed")
	}
}
