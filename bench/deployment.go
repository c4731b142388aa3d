package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// deployment is a cluster with three nodes: one process with all of them, or three
// processes with one each, which talk over TLS. The first server is the primary of all media.
type deployment struct {
	dir     string
	servers []*cluster
}

// layout says how to start a deployment.
type layout struct {
	bin     string
	servers int // servers is 1 or 3.
	args    []string
	env     []string
	redis   bool         // Each server listens for Redis clients.
	hosts   []*namespace // hosts has one entry per server, or is nil for loopback.
}

// deploy starts servers with a directory of their own.
func (b *versionsBench) deploy(ctx context.Context, l layout) (_ *deployment, err error) {
	d := &deployment{}
	if d.dir, err = os.MkdirTemp(b.dir, ""); err != nil {
		return nil, err
	}
	for i := 0; i < l.servers && err == nil; i++ {
		err = d.addServer(ctx, l)
	}
	if err == nil {
		err = untilOK(ctx, time.Minute, d.ready)
	}
	if err != nil {
		return nil, errors.Join(err, d.remove())
	}
	return d, nil
}

func (d *deployment) addServer(ctx context.Context, l layout) error {
	name := serverName(len(d.servers))
	dir := filepath.Join(d.dir, name)
	port, err := freePorts()
	if err != nil {
		return err
	}
	s := &cluster{bin: l.bin, dir: dir, port: port, env: l.env}
	if l.hosts != nil {
		s.host = l.hosts[len(d.servers)]
	}
	redis := "none"
	if l.redis {
		redis = fmt.Sprint("127.0.0.1:", s.redisPort())
	}
	args := []string{"--host", name, "--redis", redis}
	if l.servers > 1 {
		args = append(args, "--disk", filepath.Join(dir, "disk"))
	}
	if len(d.servers) > 0 {
		token, err := d.primary().client.Cluster.CreateToken(ctx, &atollv1.CreateTokenRequest{})
		if err != nil {
			return fmt.Errorf("make a token: %w", err)
		}
		args = append(args, "--roles", "controller,node,gateway", "--join", d.primary().address(), "--token", token.Token)
	}
	s.args = append(args, l.args...)
	if err := s.first(ctx); err != nil {
		return err
	}
	d.servers = append(d.servers, s)
	return nil
}

func (c *cluster) redisPort() int { return c.port + 5 }

func serverName(i int) string { return fmt.Sprint("server", i+1) }

// ready checks that every server knows all nodes.
func (d *deployment) ready(ctx context.Context) error {
	for _, s := range d.servers {
		status, err := s.client.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		if err != nil {
			return err
		}
		if status.NodesUp != 3 {
			return fmt.Errorf("%d nodes are up, not 3", status.NodesUp)
		}
	}
	return nil
}

func (d *deployment) primary() *cluster { return d.servers[0] }

func (d *deployment) pids() (pids []int) {
	for _, s := range d.servers {
		pids = append(pids, s.process.Pid())
	}
	return pids
}

// remove kills the servers and removes their data. An orderly stop would wait for the others.
func (d *deployment) remove() (err error) {
	for _, s := range d.servers {
		s.client.Close()
		err = errors.Join(err, s.kill())
	}
	return errors.Join(err, os.RemoveAll(d.dir))
}

// createVolume makes a volume with three replicas.
func (d *deployment) createVolume(ctx context.Context, name string, size int64, cache string) error {
	request := &atollv1.CreateVolumeRequest{Name: name, SizeBytes: size, Cache: cache, Replicas: 3}
	if _, err := d.primary().client.Volumes.CreateVolume(ctx, request); err != nil {
		return fmt.Errorf("create volume %s: %w", name, err)
	}
	return d.pin(ctx, name)
}

// pin makes the first server the primary of a medium; the cluster may have balanced it away.
func (d *deployment) pin(ctx context.Context, name string) error {
	if d.checkPrimary(ctx, name) == nil {
		return nil
	}
	request := &atollv1.MoveVolumeRequest{Name: name, To: serverName(0), Force: true}
	if _, err := d.primary().client.Volumes.MoveVolume(ctx, request); err != nil {
		return fmt.Errorf("move %s to the first server: %w", name, err)
	}
	return nil
}

// checkPrimary opens a medium, and fails unless the first server is its primary.
func (d *deployment) checkPrimary(ctx context.Context, name string) error {
	v, err := d.primary().client.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name, Open: true})
	if err != nil {
		return fmt.Errorf("open %s: %w", name, err)
	}
	if v.Server != serverName(0) {
		return fmt.Errorf("the primary of %s is %q, not the first server", name, v.Server)
	}
	return nil
}

// awaitSpares waits until each node has the given number of prewritten segment files, or the limit has passed.
func (d *deployment) awaitSpares(ctx context.Context, each int, limit time.Duration) error {
	return untilOK(ctx, limit, func(ctx context.Context) error {
		var sum float64
		for _, s := range d.servers {
			n, err := s.gauge(ctx, "atoll_node_spare_slots")
			if err != nil {
				return err
			}
			sum += n
		}
		if sum < float64(3*each) {
			return fmt.Errorf("%.0f of %d segment files are prewritten; a disk that is over 75 %% full gets none", sum, 3*each)
		}
		return nil
	})
}

// profileTime is the length of a CPU profile.
const profileTime = 5 * time.Second

// profile saves a CPU profile of each server in dir while work runs, which should take profileTime.
func (d *deployment) profile(ctx context.Context, dir, name string, work func() error) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, profileTime+time.Minute)
	defer cancel()
	var group errgroup.Group
	for i, s := range d.servers {
		path := filepath.Join(dir, strings.ReplaceAll(name, " ", "-")+"-"+serverName(i)+".prof")
		group.Go(func() error { return s.saveProfile(ctx, path) })
	}
	return errors.Join(work(), group.Wait())
}

func (c *cluster) saveProfile(ctx context.Context, path string) error {
	data, err := c.debugFile(ctx, "profile", profileTime)
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}
