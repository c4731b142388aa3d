package fuse

import (
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// slowReader is a connection whose reader is scheduled late, and which the server closes after the first message.
type slowReader struct {
	net.Conn
	written atomic.Bool
}

func (c *slowReader) Read(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return c.Conn.Read(p)
}

func (c *slowReader) Write(p []byte) (int, error) {
	if c.written.Swap(true) {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(p)
}

// A mount that the primary has not admitted fails with the cause, and leaves nothing on its directory.
func TestMountNeedsAdmission(t *testing.T) {
	p := newPrimary(t)
	p.mount(false, Options{Exclusive: true})
	dropped, server := connPair(t)
	no(t, server.Close())
	for want, conn := range map[error]net.Conn{fs.ErrExclusive: &slowReader{Conn: p.dial(Options{})}, atoll.ErrUnreachable: dropped} {
		dir := t.TempDir()
		m, err := Relay(conn, dir, Options{})
		if !errors.Is(err, want) || errors.Is(err, net.ErrClosed) || find(dir) != nil {
			t.Errorf("the mount returns %v and leaves %v; want %v", err, find(dir), want)
		}
		if err == nil {
			no(t, m.Abort())
		}
	}
}

// A mount that replaces a removed one covers the directory even if its server has died.
func TestUnansweredRemountStays(t *testing.T) {
	newVolume(t) // It skips the test on a machine without FUSE.
	conn, server := connPair(t)
	no(t, server.Close())
	m, err := Relay(conn, t.TempDir(), Options{Uncovered: &UncoveredError{fence: newFence()}})
	no(t, err)
	if find(m.Dir()) == nil {
		t.Error("the mount has left the directory")
	}
	no(t, errors.Join(m.Cut(), m.Abort()))
}

// Without a temporary directory, root too removes the old mount first.
func TestUnansweredRemountStaysWithoutTempDir(t *testing.T) {
	newVolume(t) // It skips the test on a machine without FUSE.
	dir := t.TempDir()
	t.Setenv("TMPDIR", t.TempDir()+"/absent")
	t.Cleanup(func() { no(t, Clear(dir)) })
	for _, o := range []Options{{Uncovered: &UncoveredError{fence: newFence()}}, {}} {
		conn, server := connPair(t)
		no(t, server.Close())
		m, err := Relay(conn, dir, o)
		no(t, err)
		no(t, m.Cut())
		if find(dir) == nil {
			t.Fatal("the mount has left the directory")
		}
	}
}

// A replay whose write fails reports the refusal that the server sent before it hung up. Other messages are no refusal.
func TestReplayReportsRefusal(t *testing.T) {
	for kind, want := range map[string]error{kindRefused: ErrNotResumable, kindPing: atoll.ErrUnreachable} {
		near, server := connPair(t)
		no(t, errors.Join(send(server, controlMessage{Kind: kind}.reply()), server.Close()))
		conn := &slowReader{Conn: near}
		conn.written.Store(true)
		if _, err := (remoteRecovery{conn}).finish(nil); !errors.Is(err, want) {
			t.Errorf("after %q the replay returns %v; want %v", kind, err, want)
		}
		no(t, near.Close())
	}
}
