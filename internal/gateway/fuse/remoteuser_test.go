package fuse

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// serveRemoteUser serves a remote user at the other end of the returned connection. wait returns what
// Serve did.
func serveRemoteUser(t *testing.T, f *fs.FS) (conn net.Conn, wait func() error) {
	t.Helper()
	return serveAs(t, f, &RemoteUser{})
}

func serveAs(t *testing.T, f *fs.FS, remoteUser *RemoteUser) (conn net.Conn, wait func() error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	no(t, err)
	defer l.Close()
	conn, err = net.Dial("tcp", l.Addr().String())
	no(t, err)
	server, err := l.Accept()
	no(t, err)
	done := make(chan error, 1)
	go func() { done <- Serve(context.Background(), f, server, Options{RemoteUser: remoteUser}) }()
	return conn, func() error { return <-done }
}

// The remote user here is root on its machine, whose kernel lets every request through.
func TestRemoteUserGainsNoPrivileges(t *testing.T) {
	f, near := mounted(t)
	conn, wait := serveRemoteUser(t, f)
	m, err := Relay(conn, t.TempDir(), Options{Name: "guest", RemoteUser: &RemoteUser{}})
	no(t, err)
	defer func() { no(t, errors.Join(m.Abort(), wait())) }()
	shell(t, near.Dir(), "mkdir d; chown 7:8 d; mknod dev c 1 3; for f in write cut zero copy; do echo 1 >$f; chmod 6755 $f; done")
	at := func(name string) string { return m.Dir() + "/" + name }
	if got := shell(t, m.Dir(), "echo 1 >d/a; mkdir d/b; ln -s a d/c; mkfifo d/e; chown 0:0 d/a; stat -c %u:%g d d/* | uniq"); got != "0:0" {
		t.Errorf("the guest sees the owners %s", got)
	}
	if got := shell(t, near.Dir(), "stat -c %u:%g d/* | uniq"); got != "7:8" {
		t.Errorf("the guest's files belong to %s", got)
	}
	file, err := os.Open(at("d/a"))
	no(t, err)
	defer file.Close()
	_, created := unix.Open(at("new"), unix.O_CREAT|unix.O_CLOEXEC, 0o4755)
	for what, err := range map[string]error{
		"create set-ID": created,
		"chmod set-ID":  unix.Chmod(at("d/a"), 0o2755),
		"chown":         unix.Chown(at("d/a"), 5, -1),
		"chgrp":         unix.Chown(at("d/a"), -1, 5),
		"mknod":         unix.Mknod(at("new"), unix.S_IFBLK|0o666, 0x801),
		"chmod device":  unix.Chmod(at("dev"), 0o666),
		"trusted xattr": unix.Setxattr(at("d/a"), "trusted.a", nil, 0),
		"chattr":        unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, int(fs.Immutable)),
	} {
		if !errors.Is(err, unix.EPERM) {
			t.Errorf("%s: %v", what, err)
		}
	}
	no(t, unix.Setxattr(at("d/a"), "user.a", nil, 0))
	no(t, unix.Flock(int(file.Fd()), unix.LOCK_EX))
	target, err := os.OpenFile(at("copy"), os.O_WRONLY, 0)
	no(t, err)
	defer target.Close()
	_, err = unix.CopyFileRange(int(file.Fd()), nil, int(target.Fd()), nil, 1, 0)
	no(t, errors.Join(err, unix.Truncate(at("cut"), 1)))
	zero, err := os.OpenFile(at("zero"), os.O_WRONLY, 0)
	no(t, err)
	no(t, errors.Join(unix.Fallocate(int(zero.Fd()), fs.ZeroRange, 0, 1), zero.Close()))
	shell(t, m.Dir(), "echo 2 >>write")
	if got := shell(t, near.Dir(), "stat -c %a write cut zero copy"); got != "755 755 755 755" {
		t.Errorf("files that the guest changed have the modes %s", got)
	}
}

// message returns a request for the root directory with a body of 32-bit words.
func message(op uint32, id uint64, words ...uint32) []byte {
	p := make([]byte, requestHeader)
	binary.NativeEndian.PutUint32(p, uint32(requestHeader+4*len(words)))
	binary.NativeEndian.PutUint32(p[4:], op)
	binary.NativeEndian.PutUint64(p[8:], id)
	binary.NativeEndian.PutUint64(p[16:], gofuse.FUSE_ROOT_ID)
	for _, w := range words {
		p = binary.NativeEndian.AppendUint32(p, w)
	}
	return p
}

// exchange sends a request and returns the error number of the next reply.
func exchange(t *testing.T, conn net.Conn, p []byte) unix.Errno {
	t.Helper()
	_, err := conn.Write(p)
	no(t, err)
	head := make([]byte, 16)
	_, err = io.ReadFull(conn, head)
	no(t, err)
	_, err = io.CopyN(io.Discard, conn, int64(binary.NativeEndian.Uint32(head))-16)
	no(t, err)
	return unix.Errno(-int32(binary.NativeEndian.Uint32(head[4:])))
}

// A message that no kernel sends ends the remote user's mount, with the reason.
func TestRemoteUserSendsNonsense(t *testing.T) {
	f, _ := mounted(t)
	hello := message(opInit, 2, 7, 31, 0, 0)
	for what, p := range map[string][]byte{
		"a second INIT": hello,
		"a short READ":  message(opRead, 4, 0),
		"a huge READ":   message(opRead, 4, 0, 0, 0, 0, 1<<31, 0, 0, 0, 0, 0),
		"a huge list":   message(opListXattr, 4, 1<<31, 0),
		"an odd number": message(17, 5),
		"half a header": append([]byte{20, 0, 0, 0, 17}, make([]byte, 15)...),
	} {
		conn, wait := serveRemoteUser(t, f)
		if got := [3]unix.Errno{exchange(t, conn, hello), exchange(t, conn, message(999, 2)), exchange(t, conn, message(17, 2))}; got != [3]unix.Errno{0, unix.ENOSYS, 0} {
			t.Errorf("INIT, an unknown request and STATFS: %v", got)
		}
		_, err := conn.Write(p)
		no(t, err)
		if err := wait(); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%s: %v", what, err)
		}
		no(t, conn.Close())
	}
}

// A limited number of requests wait for a lock, and they end with their connection.
func TestRemoteUserWaitsForLocks(t *testing.T) {
	f, _ := mounted(t)
	c := f.Attach(fs.ClientOptions{})
	defer c.Close()
	a, err := c.Make(fs.Root, "a", fs.Make{Mode: 0o644})
	no(t, err)
	no(t, c.Lock(t.Context(), a.Ino, fs.Lock{Kind: fs.WriteLock}, nil))
	conn, wait := serveRemoteUser(t, f)
	exchange(t, conn, message(opInit, 2, 7, 31, 0, 0))
	var all []byte
	for i := range uint64(maxUserWaiters + 1) {
		p := message(opWaitLock, 4+2*i, 0, 0, 0, 0, 0, 0, 0, 0, unix.F_WRLCK, 0, 0, 0)
		binary.NativeEndian.PutUint64(p[16:], a.Ino)
		all = append(all, p...)
	}
	if errno := exchange(t, conn, all); errno != unix.ENOLCK {
		t.Errorf("one waiter too many: %v", errno)
	}
	no(t, errors.Join(conn.Close(), wait()))
}

// The bound on locks holds in versions, too.
func TestRemoteUserLocksInVersions(t *testing.T) {
	f, err := fs.Open(t.Context(), newVolume(t).Volume, fs.Options{})
	no(t, err)
	defer func() { no(t, f.Close(t.Context())) }()
	s, err := newResponder(f, Options{far: true, Log: slog.New(slog.DiscardHandler), Timeout: time.Minute, Root: fs.Root, RemoteUser: &RemoteUser{}, Versions: &Versions{
		Find: func(string) (uint64, error) { return 1, nil },
		Open: func(context.Context, uint64) (*fs.FS, func(), error) { return f, func() {}, nil },
	}}, link{lock: newMirror("").lockFor}, nil)
	no(t, err)
	defer s.end()
	v, err := s.raw.version("one")
	no(t, err)
	defer v.done()
	for i := range uint64(maxUserLocks + 1) {
		if err := v.c.Lock(t.Context(), fs.Root, fs.Lock{Owner: i, Kind: fs.ReadLock}, nil); (err == nil) != (i < maxUserLocks) {
			t.Fatalf("lock %d: %v", i, err)
		}
	}
}

// FuzzScreen calls screen with any message that pass accepts.
func FuzzScreen(f *testing.F) {
	f.Add(message(opIoctl, 4, 0, 0, 0, 0, 0, 0, 0, 0))
	f.Add(message(opInterrupt, 5, 4, 0))
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) < 16 {
			return
		}
		s := newScreen()
		s.started = true
		if errno, err := s.admit(p); errno == 0 && err == nil {
			if s.answered(p); s.slots+len(s.pending) > 0 {
				t.Errorf("an answered request is pending")
			}
		}
	})
}

func TestRemoteUserKeepsOwners(t *testing.T) {
	f, near := mounted(t)
	conn, wait := serveAs(t, f, &RemoteUser{KeepOwners: true})
	m, err := Relay(conn, t.TempDir(), Options{Name: "node"})
	no(t, err)
	defer func() { no(t, errors.Join(m.Abort(), wait())) }()
	shell(t, near.Dir(), "mkdir d; chown 7:8 d; mknod dev c 1 3; echo 1 >setid; chmod 2644 setid")
	const show = "echo $(stat -c %u:%g d d/mine d/given) $(stat -c %a setid)"
	shell(t, m.Dir(), "touch d/mine d/given; chown 5:6 d/given setid")
	for _, dir := range []string{m.Dir(), near.Dir()} {
		if got := shell(t, dir, show); got != "7:8 0:0 5:6 644" {
			t.Errorf("%s shows %s", dir, got)
		}
	}
	for what, err := range map[string]error{
		"chmod set-ID": unix.Chmod(m.Dir()+"/d/mine", 0o4755),
		"mknod":        unix.Mknod(m.Dir()+"/new", unix.S_IFBLK|0o666, 0x801),
		"chown device": unix.Chown(m.Dir()+"/dev", 5, -1),
	} {
		if !errors.Is(err, unix.EPERM) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
