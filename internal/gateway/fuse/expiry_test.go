package fuse

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// cachedCalls returns calls that a kernel can answer from its cache. Each reports whether it got an answer.
func cachedCalls(t *testing.T, dir string) map[string]func() bool {
	no(t, os.WriteFile(dir+"/file", []byte("old"), 0o644))
	open := func(path string) int {
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		no(t, err)
		t.Cleanup(func() { _ = unix.Close(fd) })
		return fd
	}
	file, listing, buf := open(dir+"/file"), open(dir), make([]byte, 4096)
	return map[string]func() bool{
		"stat":         func() bool { return unix.Stat(dir+"/file", new(unix.Stat_t)) == nil },
		"missing name": func() bool { return unix.Stat(dir+"/new", new(unix.Stat_t)) == unix.ENOENT },
		"read": func() bool {
			_, err := unix.Pread(file, buf[:3], 0)
			return err == nil
		},
		"list": func() bool {
			_, err := unix.Seek(listing, 0, 0)
			for n := 1; n > 0 && err == nil; {
				n, err = unix.Getdents(listing, buf)
			}
			return err == nil
		},
	}
}

func wantAnswers(t *testing.T, calls map[string]func() bool, want bool) {
	t.Helper()
	for range 2 { // A read makes the kernel drop the file's attributes once.
		for name, call := range calls {
			if got := call(); got != want {
				t.Fatalf("%s: answered = %v, want %v", name, got, want)
			}
		}
	}
}

func TestCacheEndsWithLease(t *testing.T) {
	const lease = 500 * time.Millisecond
	v := newVolume(t)
	_, m := mountedWith(t, v, fs.Options{ServesFor: func() time.Duration { return lease }}, Options{Exclusive: true})
	calls := cachedCalls(t, m.Dir())
	wantAnswers(t, calls, true)
	no(t, m.Sync(t.Context()))
	v.LeaseInDoubt.Store(true)
	defer v.LeaseInDoubt.Store(false)
	<-time.After(lease)
	wantAnswers(t, calls, false)
}

// When a change returns, the kernel of an exclusive mount that was cut has nothing cached to answer from.
func TestChangeOutwaitsUnreachableCache(t *testing.T) {
	tiertest.Standard(t)
	p, begun := newPrimary(t), time.Now()
	m := p.mount(false, Options{Exclusive: true})
	calls := cachedCalls(t, m.Dir())
	wantAnswers(t, calls, true)
	maxDelivery := time.Since(begun) // A busy machine delays the start of the kernel's timeouts.
	no(t, m.Cut())
	c := p.f.Attach(fs.ClientOptions{})
	defer c.Close()
	_, err := c.Make(fs.Root, "new", fs.Make{})
	no(t, err)
	<-time.After(maxDelivery)
	wantAnswers(t, calls, false)
}

func TestRelayShortensTimeouts(t *testing.T) {
	for _, c := range []struct{ age, want time.Duration }{{300 * time.Millisecond, 700 * time.Millisecond}, {time.Minute, 0}} {
		answer := replyTo(2, 0, make([]byte, unsafe.Sizeof(gofuse.EntryOut{})))
		entry := (*gofuse.EntryOut)(unsafe.Pointer(&answer[replyHeader]))
		entry.EntryValid, entry.AttrValid = 1, 1
		if shortenTimeouts(opLookup, answer, c.age); entry.EntryTimeout() != c.want || entry.AttrTimeout() != c.want {
			t.Errorf("after %v an entry has %v and %v left", c.age, entry.EntryTimeout(), entry.AttrTimeout())
		}
		attr := (*gofuse.AttrOut)(unsafe.Pointer(&answer[replyHeader]))
		attr.SetTimeout(time.Second)
		if shortenTimeouts(opGetAttr, answer, c.age); attr.Timeout() != c.want {
			t.Errorf("after %v attributes have %v left", c.age, attr.Timeout())
		}
	}
}

// BenchmarkCachedFile reads and writes random pages of a file that fits in the kernel's cache.
func BenchmarkCachedFile(b *testing.B) {
	const pages = 4096
	for _, writes := range []int{0, 30} {
		b.Run(fmt.Sprintf("writes=%d%%", writes), func(b *testing.B) {
			_, m := mounted(b)
			page := make([]byte, 4096)
			no(b, os.WriteFile(m.Dir()+"/file", make([]byte, pages*len(page)), 0o644))
			f, err := os.OpenFile(m.Dir()+"/file", os.O_RDWR, 0)
			no(b, err)
			defer f.Close()
			for b.Loop() {
				call := f.ReadAt
				if rand.N(100) < writes {
					call = f.WriteAt
				}
				if _, err := call(page, int64(rand.N(pages)*len(page))); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
