package catalog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// TestStopped stops a process that holds a session (SIGSTOP) beyond its lease. Woken up, it must find itself invalid
// immediately, and fenced (C8).
func TestStopped(t *testing.T) {
	tiertest.Standard(t)
	dir := privateDir(t)
	socket := filepath.Join(dir, "s", "c.sock")
	s := startEtcd(t, kv.EtcdOptions{Dir: filepath.Join(dir, "etcd"), Name: "one", ClientSocket: socket})
	defer s.Close()
	c := openCatalog(t, s.KV())
	defer c.Close()
	ctx := testContext(t)
	m := must(c.CreateMedium(ctx, volume("v")))(t)
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), "ATOLL_TEST_OWNER_CHILD="+socket)
	stdin := must(cmd.StdinPipe())(t)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	lines := make(chan string)
	go func() {
		defer close(lines)
		for in := bufio.NewScanner(out); in.Scan(); {
			lines <- in.Text()
		}
	}()
	defer func() {
		for range lines {
		}
	}()
	defer cmd.Process.Kill()
	if got := <-lines; got != "owner" {
		t.Fatalf("child says %q", got)
	}
	mine := openSession(t, c, "second")
	defer mine.Close(ctx)
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	var h Head
	for {
		if h, err = c.Acquire(ctx, m.ID, mine); err == nil {
			break
		}
		wantErr(t, err, atoll.ErrBusy)
		time.Sleep(20 * time.Millisecond)
	}
	took := time.Since(start)
	t.Logf("taken over after %v", took)
	if took < (atoll.LeaseTTL-atoll.RenewEvery)/2 { // The last renewal may have been late.
		t.Errorf("taken over after %v", took)
	}
	// The child's input ends while it is stopped, so it checks its session as soon as it runs again.
	if err := errors.Join(stdin.Close(), cmd.Process.Signal(syscall.SIGCONT)); err != nil {
		t.Fatal(err)
	}
	if got := <-lines; got != "invalid fenced" {
		t.Errorf("the first primary says %q", got)
	}
	if now := must(c.Head(ctx, m.ID))(t); now.Rev != h.Rev {
		t.Errorf("the head was changed to %+v", now)
	}
}

// primaryChild becomes the primary of the only medium. When its input ends, it prints whether it still is.
func primaryChild(socket string) {
	fail := func(err error) {
		if err != nil {
			fmt.Println("error", err)
			os.Exit(1)
		}
	}
	ctx := context.Background()
	store, err := kv.DialEtcd([]string{"unix://" + socket}, nil, nil)
	fail(err)
	c, err := Open(ctx, store, nil)
	fail(err)
	s, err := c.OpenSession(ctx, Process{Host: "first"})
	fail(err)
	m, err := c.MediumByName(ctx, "v")
	fail(err)
	h, err := c.Acquire(ctx, m.ID, s)
	fail(err)
	fmt.Println("owner")
	_, err = io.Copy(io.Discard, os.Stdin)
	fail(err)
	valid := s.Valid()
	_, err = c.SwapHead(ctx, h)
	fmt.Println(map[bool]string{true: "valid", false: "invalid"}[valid],
		map[bool]string{true: "fenced", false: fmt.Sprint(err)}[errors.Is(err, atoll.ErrFenced)])
}

// BenchmarkSwapHead measures the rate of segment rolls, with one writer for each medium.
func BenchmarkSwapHead(b *testing.B) {
	s := startEtcd(b, kv.EtcdOptions{Dir: filepath.Join(privateDir(b), "etcd"), Name: "one"})
	defer s.Close()
	c := openCatalog(b, s.KV())
	defer c.Close()
	ses := openSession(b, c, "a")
	defer ses.Close(b.Context())
	b.SetParallelism(16)
	var n int64
	var mu sync.Mutex
	b.RunParallel(func(pb *testing.PB) {
		mu.Lock()
		n++
		name := fmt.Sprint("v", n)
		mu.Unlock()
		m, err := c.CreateMedium(b.Context(), volume(name))
		if err != nil {
			b.Error(err)
			return
		}
		h, err := c.Acquire(b.Context(), m.ID, ses)
		for pb.Next() && err == nil {
			h, err = c.SwapHead(b.Context(), h)
		}
		if err != nil {
			b.Error(err)
		}
	})
}

// BenchmarkIdle reports how much of a core an idle member with a session takes.
func BenchmarkIdle(b *testing.B) {
	s := startEtcd(b, kv.EtcdOptions{Dir: filepath.Join(privateDir(b), "etcd"), Name: "one"})
	defer s.Close()
	c := openCatalog(b, s.KV())
	defer c.Close()
	ses := openSession(b, c, "a")
	defer ses.Close(b.Context())
	var before, after syscall.Rusage
	for b.Loop() {
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &before)
		time.Sleep(3 * time.Second)
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	}
	used := time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	b.ReportMetric(100*used.Seconds()/3, "%cpu")
}
