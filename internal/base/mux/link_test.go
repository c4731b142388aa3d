package mux

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// pair is both ends of a link. The acceptor refuses streams that have a greeting.
type pair struct {
	t                *testing.T
	dialer, acceptor *Link
	accepted         chan *Stream
	running          sync.WaitGroup
}

func startPair(t *testing.T, a, b net.Conn) *pair {
	p := &pair{t: t, dialer: New(a, Options{Notify: (*Link).Dispatch}), accepted: make(chan *Stream, 1)}
	p.acceptor = New(b, Options{Accept: func(s *Stream, greeting []byte) bool {
		p.accepted <- s
		return len(greeting) == 0
	}})
	p.running.Go(func() { p.dialer.Run() })
	p.running.Go(func() { p.acceptor.Run() })
	t.Cleanup(func() { p.dialer.Close(); p.running.Wait() })
	return p
}

func startPipe(t *testing.T) *pair {
	a, b := net.Pipe()
	return startPair(t, a, b)
}

// startTCP uses a small socket buffer, so that Flush leaves bytes behind.
func startTCP(t *testing.T) *pair {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	a, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b, err := ln.Accept()
	if err := errors.Join(err, a.(*net.TCPConn).SetWriteBuffer(64<<10)); err != nil {
		t.Fatal(err)
	}
	return startPair(t, host.Batch(a), host.Batch(b))
}

func (p *pair) open() (dialed, accepted *Stream) {
	s, err := p.dialer.Open(p.t.Context(), nil)
	if err != nil {
		p.t.Fatal(err)
	}
	return s, <-p.accepted
}

func TestStreamsKeepTheirBytesApart(t *testing.T) {
	p := startTCP(t)
	var wg sync.WaitGroup
	for i := range 16 {
		a, b := p.open()
		want := make([]byte, i*50_001)
		rand.NewChaCha8([32]byte{byte(i)}).Read(want)
		wg.Go(func() { a.Write(want); a.CloseWrite() })
		wg.Go(func() { io.Copy(b, b); b.Close() })
		wg.Go(func() {
			if got, err := io.ReadAll(a); err != nil || !bytes.Equal(got, want) {
				t.Errorf("stream %d: %d of %d bytes, %v", i, len(got), len(want), err)
			}
		})
	}
	wg.Wait()
	p.acceptor.Retire()
	p.running.Wait()
}

func TestUnreadStreamHoldsOneWindowAndDelaysNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, buf := startPipe(t), make([]byte, 4*maxWindow)
		a, unread := p.open()
		go a.Write(make([]byte, len(buf)))
		synctest.Wait()
		c, d := p.open()
		c.Write([]byte("hello"))
		if n, _ := d.Read(buf); string(buf[:n]) != "hello" {
			t.Errorf("read %q", buf[:n])
		}
		for _, step := range []struct{ held, expected int }{{window, len(buf)}, {maxWindow, 0}, {window, 0}} {
			if n, _ := unread.TryRead(buf, step.expected); n != step.held {
				t.Errorf("the stream held %d bytes, want %d", n, step.held)
			}
			synctest.Wait()
		}
	})
}

func TestWatcherLearnsOfSpaceInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, streams := startPipe(t), make([]*Stream, maxQueued/window+1)
		for i := range streams {
			streams[i], _ = p.open()
		}
		synctest.Wait()
		for _, s := range streams[1:] {
			s.TryWrite(make([]byte, window))
		}
		last, called := streams[0], make(chan bool, 2)
		last.Watch(func() { called <- true })
		if n, err := last.TryWrite([]byte("x")); n != 0 || err != nil {
			t.Errorf("a full queue took %d bytes, %v", n, err)
		}
		p.dialer.Flush()
		<-called
		if !last.TryRequest([]byte("x"), nil) {
			t.Error("an empty queue took nothing")
		}
	})
}

func TestLastBytesOutliveTheLink(t *testing.T) {
	p := startTCP(t)
	a, b := p.open()
	b.TryWrite([]byte("bye"))
	b.Close()
	p.acceptor.Shutdown(time.Hour)
	p.running.Wait()
	if got, _ := io.ReadAll(a); string(got) != "bye" || !a.Dead() || a.TryRequest([]byte("x"), nil) {
		t.Errorf("read %q; dead: %v", got, a.Dead())
	}
}

func TestOpenFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := startPipe(t).dialer.Open(t.Context(), []byte("no")); !errors.Is(err, atoll.ErrUnreachable) {
			t.Errorf("refused stream: %v", err)
		}
		conn, _ := net.Pipe()
		silent, ended := New(conn, Options{}), make(chan error)
		go func() { ended <- silent.Run() }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := silent.Open(ctx, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("silent link: %v", err)
		}
		silent.Shutdown(time.Second)
		<-ended
	})
}
