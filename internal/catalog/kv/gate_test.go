package kv

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// dropData has the kernel drop every segment for c that has more than a header.
func dropData(t *testing.T, c net.Conn) {
	const longestHeader = 60
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_LEN},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: longestHeader, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K},
		{Code: unix.BPF_RET | unix.BPF_K, K: longestHeader},
	}
	var err error
	raw := must(c.(*net.TCPConn).SyscallConn())(t)
	cerr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
	})
	if err = errors.Join(err, cerr); err != nil {
		tiertest.NotApplicable(t, "no socket filters: "+err.Error())
	}
}

func (g *peerGate) backedOff() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.mu.conns {
		if host.BackedOff(c) {
			return true
		}
	}
	return false
}

// When a peer connects again, a stream to it that waits for TCP to retransmit is reset, so that
// its reader reconnects. A sound one is left alone.
func TestGateResetsStalledStreams(t *testing.T) {
	t.Parallel()
	ctx, dir := testContext(t), privateDir(t)
	ca := newAuthority(t, dir)
	config := clientTLS(t, ca.issue(t, "member"), ca)
	opts := EtcdOptions{PeerAddr: freeAddr(t), PeerGate: config, PeerSocket: filepath.Join(dir, "peer")}
	var wg sync.WaitGroup
	defer wg.Wait()
	echo := must(net.Listen("unix", opts.PeerSocket))(t)
	defer echo.Close()
	wg.Go(func() {
		for c, err := echo.Accept(); err == nil; c, err = echo.Accept() {
			wg.Go(func() { _, _ = io.Copy(c, c); c.Close() })
		}
	})
	g := must(openGate(opts))(t)
	defer g.Close()
	message := slices.Repeat([]byte("x"), 100)
	roundTrip := func(c net.Conn) {
		must(c.Write(message))(t)
		must(io.ReadFull(c, message))(t)
	}
	dial := func() *tls.Conn {
		c := must(tls.Dial("tcp", opts.PeerAddr, config))(t)
		t.Cleanup(func() { c.Close() })
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		roundTrip(c)
		return c
	}

	sound, stalled := dial(), dial()
	dropData(t, stalled.NetConn())
	must(stalled.Write(message))(t)
	for !g.backedOff() {
		if err := retry.Sleep(ctx, 20*time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
	dial()
	if _, err := stalled.Read(message); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read of the stalled stream: %v", err)
	}
	roundTrip(sound)
}
