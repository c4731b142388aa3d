package fuse

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// queuedKernel is a connection whose requests are those of a channel.
type queuedKernel struct {
	Connection
	requests chan []byte
}

func (k queuedKernel) Read(buf []byte) (int, error) {
	if p, ok := <-k.requests; ok {
		return copy(buf, p), nil
	}
	return 0, unix.ENODEV
}

// A mount whose writes hang leaves further ones in the kernel. It still reads on slowly, since they may hang for one of those.
func TestHangingWritesKeepToTheirShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes, memory = 200, 5 << 20
		k := queuedKernel{requests: make(chan []byte, writes+1)}
		write := append(message(opWrite, 2), make([]byte, 2*largeRequest)...)
		for range writes {
			k.requests <- write
		}
		k.requests <- message(opRead, 4)
		share, d := budget.NewCacheShare(budget.MountRequests, memory), newDevice(endpoint{fd: -1, simulated: k}, maxMessage)
		d.intake = intake{share.NewWindow(windowFloor), share}
		var begun atomic.Int64
		hang := make(chan struct{})
		d.start(func([]byte) {
			begun.Add(1)
			<-hang
		}, 0)
		for _, step := range []struct {
			after time.Duration
			want  int64
		}{{0, 5}, {5*fullWait + fullWait/2, 10}, {3 * overrunWait, 13}} {
			synctest.Sleep(step.after)
			if begun.Load() != step.want {
				t.Errorf("%d writes have begun after another %v, want %d", begun.Load(), step.after, step.want)
			}
		}
		close(hang)
		synctest.Wait()
		if begun.Load() != writes+1 {
			t.Errorf("%d requests were handled, want %d", begun.Load(), writes+1)
		}
		close(k.requests)
		d.readers.Wait()
		if share.Used() != 0 {
			t.Errorf("%d bytes were not given back", share.Used())
		}
	})
}

// A large READ waits for its window, and so does a relay's WRITE.
func TestRequestsWaitForTheirWindows(t *testing.T) {
	f, _ := mounted(t)
	pool, usage := budget.New(budget.MinMemory), new(Usage)
	share := pool.Share(budget.MountRequests)
	share.Resize(1)
	m := farWith(t, f, Options{Budget: pool, Usage: usage})
	data := bytes.Repeat([]byte("atoll"), farWrite/5)
	write := func() error { return os.WriteFile(m.Dir()+"/f", data, 0o644) }
	read := func() error {
		file, err := os.OpenFile(m.Dir()+"/f", os.O_RDONLY|unix.O_DIRECT, 0)
		if err != nil {
			return err
		}
		defer file.Close()
		_, err = file.Read(make([]byte, farWrite))
		return err
	}
	c := usage.remote.Load()
	for _, step := range []struct {
		window  *budget.Window
		request func() error
	}{{c.intake.Window, write}, {usage.responder.Load().reads, read}} {
		step.window.Add(windowFloor) // The share counts the window only when a request goes beyond that, or waits.
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() {
			err := step.request()
			for err == nil && !isClosed(stop) {
				err = step.request()
			}
			done <- err
		}()
		eventually(t, func() error {
			if share.Users() == 0 || share.Used() != windowFloor {
				return fmt.Errorf("no request waits: the share has %d bytes", share.Used())
			}
			return nil
		})
		close(stop)
		step.window.Release(windowFloor)
		no(t, <-done)
	}
}

// Many writers and readers of both kinds of mount finish with the least memory.
func TestMountsWorkWithoutMemory(t *testing.T) {
	pool := budget.New(budget.MinMemory)
	pool.Share(budget.MountRequests).Resize(1)
	f, near := mountedWith(t, newVolume(t), fs.Options{ReadLeases: true}, Options{Budget: pool})
	dirs := []string{near.Dir(), farWith(t, f, Options{Budget: pool}).Dir()}
	var wg sync.WaitGroup
	for i := range 24 {
		wg.Go(func() {
			name, data := fmt.Sprint("/", i), bytes.Repeat([]byte{byte(i)}, 512<<10)
			if err := os.WriteFile(dirs[i%2]+name, data, 0o644); err != nil {
				t.Error(err)
			}
			if got, err := os.ReadFile(dirs[1-i%2] + name); err != nil || !bytes.Equal(got, data) {
				t.Errorf("file %d has %d bytes: %v", i, len(got), err)
			}
		})
	}
	wg.Wait()
}

func TestKernelDropsNodesBeyondTheirShare(t *testing.T) {
	tiertest.Standard(t)
	pool, usage := budget.New(budget.MinMemory), new(Usage)
	pool.Share(budget.MountNodes).Resize(1)
	_, m := mountedWith(t, newVolume(t), fs.Options{ReadLeases: true}, Options{Budget: pool, Usage: usage})
	if binary.NativeEndian.Uint32(usage.responder.Load().init[requestHeader+4:]) < pruneMinor {
		t.Skip("needs Linux 6.18")
	}
	open, err := os.Create(m.Dir() + "/open")
	no(t, err)
	defer open.Close()
	no(t, os.Remove(open.Name()))
	const files = uncountedNodes * 5 / 4
	for i := range files {
		no(t, unix.Mknod(fmt.Sprint(m.Dir(), "/", i), unix.S_IFREG|0o644, 0))
	}
	eventually(t, func() error {
		for range countNodesEvery {
			no(t, unix.Statfs(m.Dir(), new(unix.Statfs_t)))
		}
		if held := m.raw.c.CountHeld(); held > uncountedNodes {
			return fmt.Errorf("the kernel holds %d nodes, want at most %d", held, uncountedNodes)
		}
		return nil
	})
	_, err = open.WriteString("still there")
	no(t, err)
	for i := range files {
		no(t, unix.Access(fmt.Sprint(m.Dir(), "/", i), unix.F_OK))
	}
}
