package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// cluster is a server of Atoll, a process of its own, with its nodes on the disk
// under test.
type cluster struct {
	bin, dir string
	host     *namespace // nil: loopback
	group    *cgroup    // nil: that of this process
	port     int
	args     []string
	env      []string
	demo     bool // The server is a demo, which can delay its disks.
	process  *rig.Process
	client   *api.Client
}

// newCluster starts a server with three nodes under dir.
func newCluster(ctx context.Context, bin, dir string, args ...string) (*cluster, error) {
	port, err := freePorts()
	if err != nil {
		return nil, err
	}
	c := &cluster{bin: bin, dir: dir, port: port, args: args}
	if err := c.first(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// first starts the server for the first time, and leaves nothing if that fails.
func (c *cluster) first(ctx context.Context) (err error) {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return fmt.Errorf("make %s: %w", c.dir, err)
	}
	if c.client, err = api.NewClient(c.api(), api.Credential{}, nil); err != nil {
		return err
	}
	if err := c.start(ctx); err != nil {
		return errors.Join(err, c.kill(), c.remove())
	}
	return nil
}

// freePorts finds ten free ports in a row, and returns the first.
func freePorts() (int, error) {
	for port := 17600; port < 18600; port += 10 {
		free := true
		for i := range 10 {
			l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port+i))
			if err != nil {
				free = false
				break
			}
			_ = l.Close()
		}
		if free {
			return port, nil
		}
	}
	return 0, errors.New("no ten free ports from 17600 on")
}

// start runs the server until stop and waits until it answers.
func (c *cluster) start(ctx context.Context) error {
	args := append([]string{"server", "--data", c.dir, "--nbd", "none", "--log-level", "error",
		"--listen", c.address()}, c.args...)
	if c.demo {
		args = append([]string{"demo", "--dir", c.dir, "--nbd", "none", "--listen", c.address()}, c.args...)
	}
	cmd := c.group.command(c.bin, rig.Override(args)...)
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), "ATOLL_FOLLOW_AFTER=0") // A gateway stays one.
	cmd.Env = append(cmd.Env, c.env...)
	if err := c.host.within(func() (err error) { c.process, err = rig.Start(cmd); return err }); err != nil {
		return fmt.Errorf("start %s: %w", c.bin, err)
	}
	starting, cancel := context.WithCancel(ctx)
	defer cancel()
	return untilOK(starting, time.Minute, func(ctx context.Context) error {
		select {
		case <-c.process.Done():
			cancel()
			return fmt.Errorf("%s ended at its start", c.bin)
		default:
		}
		resp, err := c.client.Get(ctx, "/healthz")
		if err != nil {
			return fmt.Errorf("wait for the server: %w", err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("wait for the server: %s", resp.Status)
		}
		return nil
	})
}

// stop ends the server in order.
func (c *cluster) stop() error {
	if c.process == nil {
		return nil
	}
	process := c.process
	c.process = nil
	c.client.Close()
	if err := process.Stop(30 * time.Second); err != nil {
		return fmt.Errorf("the server ended: %w", err)
	}
	return nil
}

// remove ends the server and removes its data.
func (c *cluster) remove() error { return errors.Join(c.stop(), os.RemoveAll(c.dir)) }

func (c *cluster) api() string { return "unix:" + filepath.Join(c.dir, "api.sock") }

// uri is where an export of NBD is.
func (c *cluster) uri(export string) string {
	return "nbd+unix:///" + export + "?socket=" + filepath.Join(c.dir, "nbd.sock")
}

// open connects to an export, and uses the write cache as Atoll's own clients do.
func (c *cluster) open(ctx context.Context, export string) (*nbd.Client, error) {
	return nbd.Dial(ctx, c.uri(export), nbd.DialOptions{Cached: true})
}

// create makes a volume and connects to it.
func (c *cluster) create(ctx context.Context, name string, size int64, cache string) (*nbd.Client, error) {
	if _, err := c.client.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: size, Cache: cache}); err != nil {
		return nil, fmt.Errorf("create volume %s: %w", name, err)
	}
	return c.open(ctx, name)
}

// drop removes a volume for good. A client that has just left may not be gone for
// the server yet.
func (c *cluster) drop(ctx context.Context, name string) error {
	var err error
	for range 50 {
		if _, err = c.client.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true}); err == nil {
			return nil
		}
		if err := retry.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return fmt.Errorf("delete volume %s: %w", name, err)
}

// run runs a command of the program against the server; what it prints is
// thrown away.
func (c *cluster) run(ctx context.Context, args ...string) error {
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", os.DevNull, err)
	}
	defer null.Close()
	cmd := exec.CommandContext(ctx, c.bin, append([]string{"--server", c.api(), "--no-progress"}, args...)...)
	var text strings.Builder
	cmd.Stdout, cmd.Stderr = null, &text
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("atoll %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(text.String()))
	}
	return nil
}

// written returns how many bytes the server has given to the disk.
func (c *cluster) written() (int64, error) { return procValue(c.process.Pid(), "io", "write_bytes") }

// procValue returns the number in the line "name: number" of a process's file in /proc.
func procValue(pid int, file, name string) (n int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), "\n"+name+":")
	if _, err := fmt.Sscan(rest, &n); err != nil {
		return 0, fmt.Errorf("the kernel does not count %s: %w", name, err)
	}
	return n, nil
}

// gauge returns the value of a metric, 0 if there is none of that name.
func (c *cluster) gauge(ctx context.Context, name string) (float64, error) {
	resp, err := c.client.Get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if v, ok := strings.CutPrefix(line, name+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(v), 64)
		}
	}
	return 0, nil
}

// cpu returns the processor time that processes have used.
func cpu(pids ...int) (sum time.Duration) {
	for _, pid := range pids {
		var t unix.Timespec
		// The clock of clock_getcpuclockid(3): unlike /proc, it counts nanoseconds.
		if unix.ClockGettime(int32(^pid<<3|2), &t) == nil {
			sum += time.Duration(t.Nano())
		}
	}
	return sum
}
