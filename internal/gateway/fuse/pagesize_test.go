package fuse

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func initWithNode(node int) []byte {
	init := message(opInit, 2, 7, 31, 0, 0)
	binary.NativeEndian.PutUint64(init[nodeAt:], uint64(node))
	return init
}

// serveOn serves a file system on a connection until the test ends.
func serveOn(t *testing.T, f *fs.FS, conn net.Conn) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = Serve(ctx, f, conn, Options{}) }) // The relay notices a failure.
	t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
}

func TestPrimaryCountsInPagesOfRelay(t *testing.T) {
	f, own := newPrimary(t).f, os.Getpagesize()
	for reported, page := range map[int]int{4 << 10: 4 << 10, 16 << 10: 16 << 10, 64 << 10: 64 << 10, 5000: own, 1 << 30: own} {
		relay, primary := net.Pipe()
		serveOn(t, f, primary)
		_, err := relay.Write(initWithNode(reported))
		no(t, err)
		answer := make([]byte, replyBufferSize)
		_, err = io.ReadAtLeast(relay, answer, maxPagesAt+2)
		no(t, err)
		if got := int(binary.NativeEndian.Uint16(answer[maxPagesAt:])); got*page != farWrite {
			t.Errorf("a relay that reports %d gets %d pages of %d bytes", reported, got, page)
		}

		s, err := newResponder(f, Options{far: true, Log: slog.New(slog.DiscardHandler), Timeout: time.Minute, Root: fs.Root}, link{}, nil)
		no(t, err)
		_, err = s.negotiate(initWithNode(reported))
		no(t, err)
		buffered, direct := &gofuse.WriteIn{Offset: 100, Size: uint32(page - 100)}, &gofuse.WriteIn{Fh: directFile, Size: uint32(farWrite - page + 1)}
		if !s.raw.mayBePart(buffered) || !s.raw.mayBePart(direct) {
			t.Errorf("with pages of %d bytes, the first part of an append counts as whole", page)
		}
		s.end()
	}
}

// A relay before 0.5.0 gets no answer to INIT, and the reason for a resume.
func TestOldRelayIsRefused(t *testing.T) {
	f, init := newPrimary(t).f, initWithNode(0)
	resume := controlMessage{Kind: kindResume, Leases: true, Ticket: &ticket{Format: ticketFormat, Init: init}}
	for want, first := range map[error][]byte{atoll.ErrUnreachable: init, ErrNotResumable: resume.request()} {
		conn, wait := serveAs(t, f, nil)
		no(t, send(conn, first))
		answer, err := awaitControl(conn, kindResumed)
		if !errors.Is(err, want) || want == ErrNotResumable && !strings.Contains(answer.Reason, "upgrade the client and mount again") {
			t.Errorf("the relay gets %v, want %v", err, want)
		}
		no(t, conn.Close())
		if err := wait(); !errors.Is(err, errOldRelay) {
			t.Errorf("the server returns %v", err)
		}
	}
}

// countingConn is a relay's connection that notes its page size and counts its writes.
type countingConn struct {
	net.Conn
	reported, writes atomic.Int64
}

func (c *countingConn) Write(p []byte) (int, error) {
	switch opcode(p) {
	case opInit:
		c.reported.Store(int64(binary.NativeEndian.Uint64(p[nodeAt:])))
	case opWrite:
		c.writes.Add(1)
	}
	return c.Conn.Write(p)
}

func TestRelayKeepsAppendsWhole(t *testing.T) {
	f, _ := mounted(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	no(t, err)
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	no(t, err)
	accepted, err := l.Accept()
	no(t, err)
	serveOn(t, f, accepted)
	conn := &countingConn{Conn: dialed}
	m, err := Relay(conn, t.TempDir(), Options{Name: "far"})
	no(t, err)
	defer func() { no(t, m.Abort()) }()
	log, err := os.OpenFile(m.Dir()+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	no(t, err)
	defer log.Close()
	_, err = log.Write(make([]byte, 60_000))
	no(t, err)
	if reported, writes := conn.reported.Load(), conn.writes.Load(); reported != int64(os.Getpagesize()) || writes != 1 {
		t.Errorf("the relay reports pages of %d bytes, and an append takes %d requests", reported, writes)
	}
}
