package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// deployment is a cluster with three nodes: one process with all of them, or three
// processes with one each, which talk over TLS. The first server is the primary of all media.
type deployment struct {
	dir     string
	servers []*cluster
}

// deploy starts one or three servers with a directory of their own. Unless args say
// otherwise, they have no port for Redis.
func (b *versionsBench) deploy(ctx context.Context, bin string, servers int, args ...string) (_ *deployment, err error) {
	d := &deployment{}
	if d.dir, err = os.MkdirTemp(b.dir, ""); err != nil {
		return nil, err
	}
	for i := 0; i < servers && err == nil; i++ {
		err = d.addServer(ctx, bin, servers > 1, args)
	}
	if err == nil {
		err = retry(ctx, time.Minute, d.ready)
	}
	if err != nil {
		return nil, errors.Join(err, d.remove())
	}
	return d, nil
}

func (d *deployment) addServer(ctx context.Context, bin string, oneDisk bool, extra []string) error {
	name := serverName(len(d.servers))
	dir := filepath.Join(d.dir, name)
	args := []string{"--host", name, "--redis", "none"}
	if oneDisk {
		args = append(args, "--disk", filepath.Join(dir, "disk"))
	}
	if len(d.servers) > 0 {
		token, err := d.primary().client.Cluster.CreateToken(ctx, connect.NewRequest(&atollv1.CreateTokenRequest{}))
		if err != nil {
			return fmt.Errorf("make a token: %w", err)
		}
		args = append(args, "--roles", "controller,node,gateway", "--join", d.primary().address(), "--token", token.Msg.Token)
	}
	s, err := newCluster(ctx, bin, dir, append(args, extra...)...)
	if err == nil {
		d.servers = append(d.servers, s)
	}
	return err
}

func serverName(i int) string { return fmt.Sprint("server", i+1) }

// ready checks that every server knows all nodes.
func (d *deployment) ready(ctx context.Context) error {
	for _, s := range d.servers {
		status, err := s.client.Cluster.GetStatus(ctx, connect.NewRequest(&atollv1.GetStatusRequest{}))
		if err != nil {
			return err
		}
		if status.Msg.NodesUp != 3 {
			return fmt.Errorf("%d nodes are up, not 3", status.Msg.NodesUp)
		}
	}
	return nil
}

func (d *deployment) primary() *cluster { return d.servers[0] }

func (d *deployment) pids() (pids []int) {
	for _, s := range d.servers {
		pids = append(pids, s.cmd.Process.Pid)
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
	if _, err := d.primary().client.Volumes.CreateVolume(ctx, connect.NewRequest(request)); err != nil {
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
	if _, err := d.primary().client.Volumes.MoveVolume(ctx, connect.NewRequest(request)); err != nil {
		return fmt.Errorf("move %s to the first server: %w", name, err)
	}
	return nil
}

// checkPrimary opens a medium, and fails unless the first server is its primary.
func (d *deployment) checkPrimary(ctx context.Context, name string) error {
	v, err := d.primary().client.Volumes.GetVolume(ctx, connect.NewRequest(&atollv1.GetVolumeRequest{Name: name, Open: true}))
	if err != nil {
		return fmt.Errorf("open %s: %w", name, err)
	}
	if v.Msg.Server != serverName(0) {
		return fmt.Errorf("the primary of %s is %q, not the first server", name, v.Msg.Server)
	}
	return nil
}

// awaitSpares waits until each node has so many prewritten segment files, or the limit has passed.
func (d *deployment) awaitSpares(ctx context.Context, each int, limit time.Duration) error {
	return retry(ctx, limit, func(ctx context.Context) error {
		var sum float64
		for _, s := range d.servers {
			n, err := s.gauge(ctx, "atoll_node_spare_slots")
			if err != nil {
				return err
			}
			sum += n
		}
		if sum < float64(3*each) {
			return fmt.Errorf("%.0f of %d segment files are prewritten", sum, 3*each)
		}
		return nil
	})
}

// gauge returns the value of one of the server's metrics.
func (c *cluster) gauge(ctx context.Context, name string) (float64, error) {
	return gauge(ctx, "http://"+c.address()+"/metrics", name)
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
	resp, err := c.client.Get(ctx, fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", profileTime.Seconds()))
	if err != nil {
		return fmt.Errorf("take a profile: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("take a profile: %s", resp.Status)
	}
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return fmt.Errorf("take a profile: %w", err)
	}
	return os.WriteFile(path, data, 0o644)
}
