package nbd_test

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	nbdfront "github.com/atollstore/atoll/internal/server/frontend/nbd"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// remoteDevice opens a volume at primary and returns its failover device at gateway.
func remoteDevice(t *testing.T, gateway, primary *server.Server, name string) *nbdfront.FailoverDevice {
	create(t, gateway, name, "volatile")
	dialNBD(t, primary, name)
	dialNBD(t, gateway, name)
	return gateway.NBD().FollowerOf(clienttest.MediumID(t, primary, name))
}

func TestFailoverDeviceRetries(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testFailoverDeviceRetries)
}

func testFailoverDeviceRetries(t *testing.T) {
	first, second := servertest.Pair(t)
	ctx := t.Context()
	read := func(t *testing.T, f *nbdfront.FailoverDevice, want string) {
		t.Helper()
		got := make([]byte, len(want))
		if err := f.Read(ctx, got, 0); err != nil || string(got) != want {
			t.Errorf("read %q, %v, want %q", got, err, want)
		}
	}
	cut := func(t *testing.T, f *nbdfront.FailoverDevice) {
		at := f.At.Load()
		second.Exports().Disconnect(f.Rec.Name)
		eventually(t, "the connection has ended", at.Gone)
	}

	t.Run("not after a lost reply", func(t *testing.T) {
		f := remoteDevice(t, first, second, "lost")
		calls := 0
		err := f.Change(ctx, func(at *nbdfront.Target) error {
			if err := at.Write(ctx, nil, []byte("older"), 0, true); err != nil {
				return err
			}
			if calls++; calls > 1 {
				return nil
			}
			if err := dialNBD(t, second, "lost").WriteAt(ctx, []byte("newer"), 0, true); err != nil {
				t.Fatal(err)
			}
			clienttest.Move(t, first, "lost", first)
			return atoll.ErrUnreachable
		})
		if err == nil || calls != 1 || !f.Lost.Load() {
			t.Errorf("made %d times: %v; disconnected: %t", calls, err, f.Lost.Load())
		}
		got := make([]byte, 5)
		if err := dialNBD(t, first, "lost").ReadAt(ctx, got, 0); err != nil || string(got) != "newer" {
			t.Errorf("read %q, %v, want the later write", got, err)
		}
	})
	t.Run("after a refusal by a primary that has left", func(t *testing.T) {
		f := remoteDevice(t, first, second, "late")
		moved := false
		err := f.Change(ctx, func(at *nbdfront.Target) error {
			if !moved {
				moved = true
				clienttest.Move(t, first, "late", first)
			}
			return at.Write(ctx, nil, []byte("late"), 0, false)
		})
		if err != nil {
			t.Fatal(err)
		}
		read(t, f, "late")
	})
	t.Run("at the same primary when nothing was under way", func(t *testing.T) {
		f := remoteDevice(t, first, second, "idle")
		if err := f.Write(ctx, nil, []byte("kept"), 0, false); err != nil {
			t.Fatal(err)
		}
		cut(t, f)
		dialNBD(t, first, "idle")
		read(t, f, "kept")
		cut(t, f)
		if err := f.Write(ctx, nil, []byte("more"), 0, false); err != nil {
			t.Fatal(err)
		}
	})
	t.Run("without waiting for a successor of a primary that stays", func(t *testing.T) {
		f := remoteDevice(t, first, second, "stays")
		last := f.At.Load()
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		if at, err := f.Seek(ctx, last, nil); err != nil || at != last {
			t.Errorf("the failover device has left its primary: %v", err)
		}
	})
	t.Run("not when the primary has dropped another client's writes", func(t *testing.T) {
		f := remoteDevice(t, first, second, "dropped")
		if err := dialNBD(t, second, "dropped").WriteAt(ctx, []byte("lost"), 0, false); err != nil {
			t.Fatal(err)
		}
		o, _ := clienttest.Handle(second, "dropped")
		o.Medium().Doubt()
		o.Drop()
		<-o.Ended()
		if err := f.Flush(ctx); err == nil || !f.Lost.Load() {
			t.Errorf("flush: %v; disconnected: %t", err, f.Lost.Load())
		}
	})
}

// nullDevice accepts every write and flush.
type nullDevice struct{ nbd.Device }

func (nullDevice) Write(context.Context, *host.Buffer, []byte, int64, bool) error { return nil }
func (nullDevice) Flush(context.Context) error                                    { return nil }

func TestLocalWriteDoesNotAllocate(t *testing.T) {
	var f nbdfront.FailoverDevice
	f.At.Store(&nbdfront.Target{Device: nullDevice{}})
	ctx, p := t.Context(), make([]byte, atoll.BlockSize)
	allocs := testing.AllocsPerRun(1000, func() {
		if f.Write(ctx, nil, p, 0, false) != nil || f.Flush(ctx) != nil {
			t.Fatal("a call failed")
		}
	})
	if allocs != 0 {
		t.Errorf("a write and a flush allocate %v times", allocs)
	}
}
