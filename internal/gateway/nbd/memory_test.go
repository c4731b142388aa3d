package nbd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/gateway/nbd/nbdtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// stallingConn stops reading once stall is set, until it is closed.
type stallingConn struct {
	net.Conn
	stall *atomic.Bool
	ctx   context.Context
}

func (c stallingConn) Read(p []byte) (int, error) {
	if c.stall.Load() {
		<-c.ctx.Done()
	}
	return c.Conn.Read(p)
}

// pipeClient connects to s in memory, so that the clock of a bubble can run.
func pipeClient(t *testing.T, s *Server, stall *atomic.Bool) *Client {
	return pipeTo(t, s, "disk", func(c net.Conn) net.Conn { return stallingConn{c, stall, t.Context()} })
}

// pipeTo is pipeClient for any export. wrap, which may be nil, gets the client's end.
func pipeTo(t *testing.T, s *Server, name string, wrap func(net.Conn) net.Conn) *Client {
	c, err := Dial(t.Context(), "nbd://localhost/"+name, DialOptions{DialContext: func(context.Context, string, string) (net.Conn, error) {
		local, remote := net.Pipe()
		s.wg.Go(func() { s.ServeConn(remote) })
		if wrap != nil {
			local = wrap(local)
		}
		return local, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestRequestsWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := budget.New(budget.MinMemory)
		share := pool.Share(budget.NBD)
		sh, _ := newShelf("disk", 64<<20)
		s := Serve(Options{Exports: sh, Memory: pool})
		defer s.Close()
		c, other := pipeClient(t, s, new(atomic.Bool)), pipeClient(t, s, new(atomic.Bool))
		all, over := share.Claim(), share.Claim()
		all.Set(share.Limit())
		over.Set(1)

		data, got := bytes.Repeat([]byte{7}, 1<<20), make([]byte, 4096)
		done := make(chan error, 1)
		go func() { done <- c.WriteAt(t.Context(), data, 0, false) }()
		time.Sleep(10 * budget.MaxWait) // A disk's request is never refused.
		if err := other.ReadAt(t.Context(), got, 0); err != nil || got[0] != 0 || share.Waiting() != 1 {
			t.Errorf("a small read while %d wait: %d, %v", share.Waiting(), got[0], err)
		}
		all.Release()
		over.Release()
		if err := errors.Join(<-done, other.ReadAt(t.Context(), got, 0)); err != nil || got[0] != 7 {
			t.Errorf("with memory: %d, %v", got[0], err)
		}
		if synctest.Wait(); share.Used() != 0 {
			t.Errorf("%d bytes were not given back", share.Used())
		}
	})
}

// The largest request passes a smaller share, even when a client holds that and takes no replies.
func TestStalledClientIsDisconnected(t *testing.T) {
	tiertest.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		sh, _ := newShelf("disk", 64<<20)
		s := Serve(Options{Exports: sh, Memory: budget.New(budget.MinMemory)})
		defer s.Close()
		var stall atomic.Bool
		stalled, c := pipeClient(t, s, &stall), pipeClient(t, s, new(atomic.Bool))
		data := bytes.Repeat([]byte{7}, maxPayload)
		if err := c.WriteAt(t.Context(), data, 0, false); err != nil {
			t.Fatal(err)
		}
		stall.Store(true)
		go stalled.ReadAt(t.Context(), make([]byte, maxPayload), 0)
		time.Sleep(time.Minute)
		if n := len(s.Connections()); n != 2 {
			t.Fatalf("%d connections while nobody waits", n)
		}
		begun := time.Now()
		if err := c.ReadAt(t.Context(), data, 0); err != nil || time.Since(begun) < budget.StallTime {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}

// hungDisk answers no read before its context ends or resume is closed.
type hungDisk struct {
	Device
	resume chan struct{}
}

func (d *hungDisk) Read(ctx context.Context, _ []byte, _ int64) error {
	select {
	case <-ctx.Done():
	case <-d.resume:
	}
	return ctx.Err()
}

func (d *hungDisk) Extents(_ context.Context, _, n int64, fn func(int64, bool) bool) error {
	fn(n, false)
	return nil
}

func newHungDisk() *hungDisk { return &hungDisk{nbdtest.NewMemory(64 << 20), make(chan struct{})} }

// Neither a volume that hangs nor any number of throttled ones make another wait.
func TestSlowVolumesLeaveMemory(t *testing.T) {
	buf := make([]byte, maxPayload)
	for _, memory := range []int64{budget.MinMemory, 1 << 30} {
		for _, throttled := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				sh, _ := newShelf("disk", 64<<20)
				s := Serve(Options{Exports: sh, Memory: budget.New(memory)})
				defer s.Close()
				hung := newHungDisk()
				for i, n := range []int{32 << 20, 32 << 20, 21 << 20, 8 << 20, 4 << 20} {
					name, dev := fmt.Sprint("slow", i), Device(hung)
					if throttled {
						q := qos.New()
						if err := errors.Join(q.Set(qos.Limits{qos.BPSTotal: {Rate: 1024}}), q.Wait(t.Context(), qos.Read, 1<<20)); err != nil {
							t.Fatal(err)
						}
						dev = Limited(hung, q)
					}
					sh.add(name, dev, Info{})
					go pipeTo(t, s, name, nil).ReadAt(t.Context(), buf[:n], 0)
					synctest.Wait()
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if err := pipeTo(t, s, "disk", nil).ReadAt(ctx, buf, 0); err != nil {
					t.Errorf("with %d MiB, throttled %v: %v", memory>>20, throttled, err)
				}
			})
		}
	}
}

// Volumes that hang with all of the share delay the others once, and hold a bounded amount.
func TestHungVolumesLeaveMemory(t *testing.T) {
	buf := make([]byte, 8<<20)
	synctest.Test(t, func(t *testing.T) {
		const volumes = 3
		pool := budget.New(budget.MinMemory)
		share := pool.Share(budget.NBD)
		sh, _ := newShelf("disk", 64<<20)
		s := Serve(Options{Exports: sh, Memory: pool})
		defer s.Close()
		resume := make(chan struct{})
		wake := sync.OnceFunc(func() { close(resume) })
		defer wake()
		for i := range volumes {
			name := fmt.Sprint("hung", i)
			sh.add(name, &hungDisk{nbdtest.NewMemory(64 << 20), resume}, Info{})
			c := pipeTo(t, s, name, nil)
			for range 20 {
				go c.ReadAt(t.Context(), make([]byte, 1<<20), 0)
			}
			synctest.Wait()
		}
		c := pipeTo(t, s, "disk", nil)
		for _, patience := range []time.Duration{budget.StallTime + 2*time.Second, time.Millisecond} {
			done := make(chan error, 1)
			go func() { done <- c.ReadAt(t.Context(), buf, 0) }()
			select {
			case err := <-done:
				if err != nil {
					t.Error(err)
				}
			case <-time.After(patience):
				t.Fatalf("a read of a healthy volume takes more than %v", patience)
			}
		}
		time.Sleep(time.Minute)
		if n, limit := share.Used(), share.Limit()+(volumes+1)*bypassBytes; n > limit {
			t.Errorf("%d bytes are held, want at most %d", n, limit)
		}
		wake()
		time.Sleep(time.Second)
		if n, _ := s.own.hungBytes(time.Now()); n != 0 || share.Used() != 0 {
			t.Errorf("afterwards %d bytes hang, %d are held", n, share.Used())
		}
	})
}

func TestWaitForMemoryEndsWithConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := budget.New(budget.MinMemory)
		share := pool.Share(budget.NBD)
		sh, _ := newShelf("disk", 64<<20)
		s := Serve(Options{Exports: sh, Memory: pool})
		defer s.Close()
		all, over := share.Claim(), share.Claim()
		all.Set(share.Limit())
		over.Set(1)
		go pipeTo(t, s, "disk", nil).ReadAt(t.Context(), make([]byte, 1<<20), 0)
		synctest.Wait()
		s.Disconnect(s.Connections()[0].ID)
		time.Sleep(2 * s.o.Grace)
		if n := len(s.Connections()); n != 0 || share.Waiting() != 0 || len(s.own.mu.quotas) != 0 {
			t.Errorf("%d connections, %d waiting, %d quotas", n, share.Waiting(), len(s.own.mu.quotas))
		}
	})
}

// slowConn moves 512 KiB a second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 512<<10)])
	time.Sleep(time.Duration(n) * time.Second >> 19)
	return n, err
}

func (c slowConn) Write(p []byte) (n int, err error) {
	for k := 0; n < len(p) && err == nil; n += k {
		k, err = c.Conn.Write(p[n:min(len(p), n+512<<10)])
		time.Sleep(time.Duration(k) * time.Second >> 19)
	}
	return n, err
}

func TestSlowTransferIsNoStall(t *testing.T) {
	tiertest.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		sh, _ := newShelf("disk", 64<<20)
		s := Serve(Options{Exports: sh, Memory: budget.New(budget.MinMemory)})
		defer s.Close()
		slow, other := pipeTo(t, s, "disk", func(c net.Conn) net.Conn { return slowConn{c} }), pipeTo(t, s, "disk", nil)
		data := bytes.Repeat([]byte{7}, 16<<20)
		for _, transfer := range []func() error{
			func() error { return slow.WriteAt(t.Context(), data, 0, false) },
			func() error { return slow.ReadAt(t.Context(), data, 0) },
		} {
			done := make(chan error, 1)
			go func() { done <- transfer() }()
			time.Sleep(time.Second)
			if err := errors.Join(other.ReadAt(t.Context(), make([]byte, 16<<20), 0), <-done); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// Small requests beyond uncountedBytes claim memory in chunks, and the last gives it back.
func TestSmallRequestsClaimTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := budget.New(budget.MinMemory)
		share := pool.Share(budget.NBD)
		hung := newHungDisk()
		s := Serve(Options{Exports: &shelf{disks: map[string]Device{"disk": hung}}, Memory: pool})
		defer s.Close()
		c := pipeTo(t, s, "disk", nil)
		for range 40 {
			go c.ReadAt(t.Context(), make([]byte, 4096), 0)
		}
		if synctest.Wait(); share.Used() != uncountedBytes {
			t.Errorf("%d bytes are claimed, want one chunk", share.Used())
		}
		close(hung.resume)
		if time.Sleep(time.Second); share.Used() != 0 {
			t.Errorf("%d bytes were not given back", share.Used())
		}
	})
}
