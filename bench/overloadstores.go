package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// loadedStore is a store with many media on three of the rig's hosts.
type loadedStore interface {
	clientOf(medium, lane int) mediumClient
	// end sends a signal to the server on a host, and waits for its end.
	end(host int, signal syscall.Signal) error
	start(ctx context.Context, host int) error
	// awaitHealthy waits until the store is as healthy and balanced as it was at first.
	awaitHealthy(ctx context.Context) error
}

// loadedVolume is the size of a volume, and that of one of Ceph's objects.
const loadedVolume = 4 * piece

// uniformPage takes no memory on a modelled disk.
var uniformPage = bytes.Repeat([]byte{1}, page)

// dialVolume returns a function that overwrites the blocks of a lane in turn, in the volume that begins at an offset of an export.
func dialVolume(ctx context.Context, uri string, offset int64, lane int) (func(context.Context) error, func(), error) {
	const lanes, blocks = 8, loadedVolume / page
	c, err := nbd.Dial(ctx, uri, nbd.DialOptions{Cached: true})
	block := int64(lane)
	return func(ctx context.Context) error {
		block = (block + lanes) % blocks
		return c.WriteAt(ctx, uniformPage, offset+block*page, true)
	}, func() { _ = c.Close() }, err
}

// loadedAtoll spreads its media, and their clients, evenly over the servers.
type loadedAtoll struct {
	*rig.Cluster
	load   overloadLoad
	phases [3]atomic.Int64 // A server's is odd from the signal that ends it until it is ready again.
}

func (a *loadedAtoll) name(medium int) string { return fmt.Sprint("medium", medium) }

// eachMedium makes a call for each medium at its own server.
func (a *loadedAtoll) eachMedium(ctx context.Context, call func(ctx context.Context, c *api.Client, medium int) error) error {
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(8)
	for i := range a.load.media {
		calls.Go(func() error {
			return a.Servers[i%3].Call(ctx, func(ctx context.Context, c *api.Client) error { return call(ctx, c, i) })
		})
	}
	return calls.Wait()
}

func (a *loadedAtoll) create(ctx context.Context) error {
	return a.eachMedium(ctx, func(ctx context.Context, c *api.Client, i int) error {
		request := &atollv1.CreateVolumeRequest{Name: a.name(i), Kind: a.load.kindOf(i)}
		if request.Kind == "" {
			request.SizeBytes, request.Cache = loadedVolume, a.load.cache
		}
		_, err := c.Volumes.CreateVolume(ctx, request)
		return err
	})
}

func (a *loadedAtoll) awaitHealthy(ctx context.Context) error {
	if err := a.Healthy(ctx); err != nil {
		return err
	}
	return untilOK(ctx, pacedLimit, func(ctx context.Context) error {
		return a.eachMedium(ctx, func(ctx context.Context, c *api.Client, i int) error {
			initial := a.Servers[i%3].Name
			v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: a.name(i), Open: true})
			if err == nil && v.Server != initial {
				_, err = c.Volumes.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: a.name(i), To: initial, Force: true})
			}
			return err
		})
	})
}

func (a *loadedAtoll) end(host int, signal syscall.Signal) error {
	a.phases[host].Add(1)
	if !a.Servers[host].End(signal, pacedLimit) {
		return fmt.Errorf("%s does not end within %v", a.Servers[host].Name, pacedLimit)
	}
	return nil
}

func (a *loadedAtoll) start(ctx context.Context, host int) error {
	defer a.phases[host].Add(1)
	return a.Servers[host].Start(ctx)
}

func (a *loadedAtoll) clientOf(medium, lane int) mediumClient {
	host := medium % 3
	if a.phases[host].Load()%2 == 1 {
		host = (host + 1 + medium/3%2) % 3
	}
	s, name, phase := a.Servers[host], a.name(medium), a.phases[host].Load()
	return mediumClient{
		lostServer: func() bool { return phase%2 == 1 || a.phases[host].Load() != phase },
		dial: func(ctx context.Context) (func(context.Context) error, func(), error) {
			switch a.load.kindOf(medium) {
			case "db":
				return dialDatabase(s, name)
			case "fs":
				return dialFiles(s, name)
			}
			return dialVolume(ctx, s.VolumeURI(name), 0, lane)
		},
	}
}

func dialDatabase(s *rig.Server, name string) (func(context.Context) error, func(), error) {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6380", Dialer: s.Dial, PoolSize: 1, MaxRetries: -1, DialerRetries: 1, ReadTimeout: pacedLimit,
		OnConnect: func(ctx context.Context, c *redis.Conn) error { return c.Do(ctx, "SELECT", name).Err() }})
	return func(ctx context.Context) error { return c.Set(ctx, "key", uniformPage, 0).Err() }, func() { _ = c.Close() }, nil
}

// dialFiles replaces a file over HTTP, since a mount could not go to another server.
func dialFiles(s *rig.Server, name string) (func(context.Context) error, func(), error) {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(s.Socket(), "unix:"))
	}}
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://localhost/fs/"+name+":/file", bytes.NewReader(uniformPage))
		if err != nil {
			return err
		}
		reply, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		defer reply.Body.Close()
		text, err := io.ReadAll(reply.Body)
		if reply.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("put a file into %s: %s: %s", name, reply.Status, text)
		}
		return err
	}, transport.CloseIdleConnections, nil
}

// listSegments adds the segments that are on any disk now.
func (a *loadedAtoll) listSegments(seen map[string]bool) error {
	for _, s := range a.Servers {
		files, err := os.ReadDir(s.OnDisk("node/segments"))
		if err != nil {
			return err
		}
		for _, f := range files {
			seen[f.Name()] = true
		}
	}
	return nil
}

// loadedCeph gives each volume one object of a single image, which qemu-nbd exports. Its OSDs then have the work of as many
// images, and the machine is spared a client of Ceph for each.
type loadedCeph struct {
	cephCluster
	rig    *rig.Cluster
	socket string
}

func (c *loadedCeph) create(ctx context.Context, media int) error {
	if err := installed("ceph", "ceph-mon", "ceph-osd", "monmaptool", "rbd", "qemu-nbd", "fio"); err != nil {
		return err
	}
	size := int64(media) * loadedVolume
	c.socket = filepath.Join(c.dir, "nbd.sock")
	return c.hosts[0].Within(func() error {
		if err := c.cephCluster.start(ctx, cephDiskSize(size)); err != nil {
			return err
		}
		err := errors.Join(
			c.run(ctx, "rbd", "create", "volumes", "--size", fmt.Sprint(size/piece, "M"), "--image-feature", "layering"),
			c.run(ctx, "ceph", "osd", "pool", "set", "rbd", "min_size", "2"), // That is Ceph's default.
		)
		if err == nil {
			_, err = c.daemon(c.command(ctx, "qemu-nbd", "--format=raw", "--cache=none", "--persistent", "--shared=0", "--socket="+c.socket,
				"rbd:rbd/volumes:conf="+c.config()))
		}
		if err != nil {
			return err
		}
		return untilOK(ctx, time.Minute, func(context.Context) error {
			_, err := os.Stat(c.socket)
			return err
		})
	})
}

func (c *loadedCeph) clientOf(medium, lane int) mediumClient {
	return mediumClient{
		lostServer: func() bool { return false },
		dial: func(ctx context.Context) (func(context.Context) error, func(), error) {
			return dialVolume(ctx, "nbd+unix:///?socket="+c.socket, int64(medium)*loadedVolume, lane)
		},
	}
}

func (c *loadedCeph) end(host int, signal syscall.Signal) error {
	pid := c.pids[1+host]
	if err := unix.Kill(pid, signal); err != nil {
		return err
	}
	return untilOK(context.Background(), pacedLimit, func(context.Context) error {
		var ended unix.Siginfo // The cleanups reap the process.
		if err := unix.Waitid(unix.P_PID, pid, &ended, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); err != nil || ended.Signo != 0 {
			return err
		}
		return errors.New("the OSD still runs")
	})
}

func (c *loadedCeph) start(ctx context.Context, host int) error {
	return c.hosts[host].Within(func() (err error) {
		c.pids[1+host], err = c.daemon(c.command(ctx, "ceph-osd", "-f", "-i", strconv.Itoa(host)))
		return err
	})
}

// awaitHealthy takes quiet links and disks for the end of recovery, since only a manager would report it.
func (c *loadedCeph) awaitHealthy(ctx context.Context) error {
	err := c.hosts[0].Within(func() error {
		return untilOK(ctx, pacedLimit, func(ctx context.Context) error {
			out, err := capture(c.command(ctx, "ceph", "osd", "stat"))
			if err == nil && !bytes.Contains(out, []byte("3 up")) {
				err = fmt.Errorf("ceph says %s", out)
			}
			return err
		})
	})
	if err != nil {
		return err
	}
	return c.rig.Idle(ctx)
}
