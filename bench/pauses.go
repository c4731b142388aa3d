package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/attach"
)

// pauseClient writes to a medium of its own, and keeps the longest wait.
type pauseClient struct {
	kind, medium string
	writes       atomic.Int64
	longest      atomic.Int64
	err          atomic.Pointer[error]
}

// run writes a block each millisecond until ctx ends, and flushes every hundredth.
func (p *pauseClient) run(ctx context.Context, write func([]byte, int64) error, flush func() error) {
	block := make([]byte, atoll.BlockSize)
	for n := int64(1); retry.Sleep(ctx, time.Millisecond) == nil; n++ {
		begun := time.Now()
		block[0] = byte(n) | 1
		err := write(block, n%1024*atoll.BlockSize)
		if err == nil && n%100 == 0 {
			err = flush()
		}
		if err != nil {
			p.err.Store(&err)
			return
		}
		p.longest.Store(max(p.longest.Load(), int64(time.Since(begun))))
		p.writes.Add(1)
	}
}

// longestWait waits for 200 more writes, and returns the longest wait since the last call.
func (p *pauseClient) longestWait(ctx context.Context) (time.Duration, error) {
	for goal := p.writes.Load() + 200; p.writes.Load() < goal; {
		if err := p.err.Load(); err != nil {
			return 0, fmt.Errorf("%s: %w", p.kind, *err)
		}
		if err := retry.Sleep(ctx, 10*time.Millisecond); err != nil {
			return 0, err
		}
	}
	return time.Duration(p.longest.Swap(0)), nil
}

// pauseRun holds the servers and clients of one run. The clients connect to the first server.
type pauseRun struct {
	*versionsBench
	servers []*cluster
	clients []*pauseClient
	wg      sync.WaitGroup
}

// pauses measures how long writers wait while their medium's primary changes.
func (b *versionsBench) pauses(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(b.rounds+1)*2*time.Minute)
	defer cancel()
	return errors.Join(b.pausesOf(ctx, 1, (*pauseRun).restart), b.pausesOf(ctx, 3, (*pauseRun).failOver))
}

func (b *versionsBench) pausesOf(ctx context.Context, servers int, round func(*pauseRun, context.Context) error) (err error) {
	r := &pauseRun{versionsBench: b}
	defer func() {
		for _, s := range r.servers {
			err = errors.Join(err, s.kill(), s.remove())
		}
	}()
	for range servers {
		if err := r.join(ctx); err != nil {
			return err
		}
	}
	writing, stop := context.WithCancel(ctx)
	defer r.wg.Wait()
	defer stop()
	if err = r.addDevice(writing); err == nil && servers > 1 {
		err = r.addPlain(writing)
	}
	if err == nil && os.Getuid() == 0 {
		err = r.addMount(writing)
	}
	for i := 0; i < b.rounds && err == nil; i++ {
		err = round(r, ctx)
	}
	return err
}

func (r *pauseRun) join(ctx context.Context) error {
	name := "pauses-" + strconv.Itoa(len(r.servers))
	args := []string{"--host", name} // Distinct hosts spread the replicas over the servers.
	if len(r.servers) > 0 {
		token, err := r.servers[0].client.Cluster.CreateToken(ctx, &atollv1.CreateTokenRequest{})
		if err != nil {
			return fmt.Errorf("make a token: %w", err)
		}
		args = append(args, "--roles", "controller,node,gateway", "--join", r.servers[0].address(), "--token", token.Token)
	}
	s, err := r.cluster(ctx, name, args...)
	if err == nil {
		r.servers = append(r.servers, s)
	}
	return err
}

func (r *pauseRun) addDevice(ctx context.Context) error {
	p, control := &pauseClient{kind: "device", medium: "device"}, r.servers[0].client
	if err := r.servers[0].run(ctx, "volume", "create", p.medium, "64M"); err != nil {
		return err
	}
	described, err := control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: p.medium, Open: true})
	if err != nil {
		return err
	}
	v, err := attach.Open(ctx, attach.Options{API: control, Volume: described, Host: "bench", Timeout: time.Minute})
	if err != nil {
		return err
	}
	r.clients = append(r.clients, p)
	r.wg.Go(func() {
		defer v.Close()
		p.run(ctx, func(block []byte, off int64) error { return v.WriteAt(ctx, block, off) }, func() error { return v.Flush(ctx) })
	})
	return nil
}

func (r *pauseRun) addPlain(ctx context.Context) error {
	p := &pauseClient{kind: "NBD client", medium: "plain"}
	c, err := r.servers[0].create(ctx, p.medium, 64<<20, "")
	if err != nil {
		return err
	}
	r.clients = append(r.clients, p)
	r.wg.Go(func() {
		defer c.Close()
		p.run(ctx, func(block []byte, off int64) error { return c.WriteAt(ctx, block, off, false) }, func() error { return c.Flush(ctx) })
	})
	return nil
}

// addMount has a shell write to a file. A file of this process would hold up the start of a server.
func (r *pauseRun) addMount(ctx context.Context) error {
	const script = `exec 3>"$0/file"; while read -r n; do if [ $n = 0 ]; then sync "$0/file"; else printf %4096d $n >&3; fi; echo; done`
	p, s, dir := &pauseClient{kind: "mount", medium: "files"}, r.servers[0], filepath.Join(r.dir, "pauses-mount")
	if err := errors.Join(os.MkdirAll(dir, 0o700), s.run(ctx, "fs", "create", p.medium), s.run(ctx, "mount", p.medium, dir)); err != nil {
		return err
	}
	unmount := func() {
		if err := s.run(context.WithoutCancel(ctx), "umount", "--force", dir); err != nil {
			r.tell("%v", err)
		}
	}
	shell := exec.CommandContext(ctx, "sh", "-ec", script, dir)
	in, ierr := shell.StdinPipe()
	out, oerr := shell.StdoutPipe()
	if err := errors.Join(ierr, oerr, shell.Start()); err != nil {
		unmount()
		return err
	}
	ask := func(n int) error {
		_, werr := fmt.Fprintln(in, n)
		_, rerr := io.ReadFull(out, make([]byte, 1))
		return errors.Join(werr, rerr)
	}
	r.clients = append(r.clients, p)
	r.wg.Go(func() {
		p.run(ctx, func([]byte, int64) error { return ask(1) }, func() error { return ask(0) })
		unmount()
		_ = shell.Wait() // The context kills the shell.
	})
	return nil
}

// measure adds each client's longest wait during an event to the table, less what event returns.
func (r *pauseRun) measure(ctx context.Context, what string, limit time.Duration, event func() (time.Duration, error)) error {
	for _, p := range r.clients {
		if _, err := p.longestWait(ctx); err != nil {
			return fmt.Errorf("before %s: %w", what, err)
		}
	}
	excused, err := event()
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	for _, p := range r.clients {
		longest, err := p.longestWait(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		r.table.add("pause of "+p.kind+": "+what, "ms", goal{most: ms(limit)}, ms(max(longest-excused, 0)))
	}
	return nil
}

// restart restarts a single server.
func (r *pauseRun) restart(ctx context.Context) error {
	return r.measure(ctx, "restart, beyond the downtime", time.Second, func() (time.Duration, error) {
		begun := time.Now()
		if err := r.servers[0].stop(); err != nil {
			return 0, err
		}
		err := r.servers[0].start(ctx)
		return time.Since(begun), err
	})
}

// failOver moves the media to the last server, and stops or kills that server.
func (r *pauseRun) failOver(ctx context.Context) error {
	primary := r.servers[len(r.servers)-1]
	move := func() (time.Duration, error) {
		for _, p := range r.clients {
			if err := r.servers[0].run(ctx, "move", p.medium, "--to", primary.address(), "--force"); err != nil {
				return 0, err
			}
		}
		return 0, nil
	}
	for _, end := range []struct {
		what  string
		limit time.Duration
		do    func() error
	}{{"stopped primary", time.Second, primary.stop}, {"killed primary", 4 * time.Second, primary.kill}} {
		if err := r.measure(ctx, "move", time.Second, move); err != nil {
			return err
		}
		if err := r.measure(ctx, end.what, end.limit, func() (time.Duration, error) { return 0, end.do() }); err != nil {
			return err
		}
		if err := primary.start(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) address() string { return c.host.ip() + ":" + strconv.Itoa(c.port) }

// kill ends the server as a crash would.
func (c *cluster) kill() error {
	if c.process != nil {
		c.process.Kill()
		c.process = nil
	}
	return nil
}
