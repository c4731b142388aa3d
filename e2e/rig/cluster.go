package rig

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// These are the roles of a cluster's servers.
const (
	Full    = "controller,node,gateway"
	Storage = "node,gateway"
	Witness = "controller"
	Gateway = "gateway"
)

// Cluster is servers with a shaped link and one modelled disk each, which also holds their etcd.
type Cluster struct {
	World *World
	Mbits int
	Model Model
	Args  []string // Args are further flags of every server.

	Servers []*Server
	Disks   []*Disk // Disks has the disk of each server.
}

// Add starts one server for each of roles, and waits until the cluster is healthy and its disks rest.
func (c *Cluster) Add(ctx context.Context, roles ...string) error {
	defer c.SetFast(false)
	for _, r := range roles {
		if err := c.add(ctx, r); err != nil {
			return err
		}
	}
	if err := c.Healthy(ctx); err != nil {
		return err
	}
	return c.Idle(ctx)
}

func (c *Cluster) add(ctx context.Context, roles string) error {
	s, err := c.World.AddServer(fmt.Sprint("s", len(c.World.hosts)+1))
	if err != nil {
		return err
	}
	disk, err := NewDisk(s.OnDisk(""), c.Model, 32<<30)
	if err := errors.Join(err, s.Shape(c.Mbits)); err != nil {
		return err
	}
	disk.SetFast(true)
	s.Data = s.OnDisk("data")
	s.Args = append([]string{"--roles", roles}, c.Args...)
	if strings.Contains(roles, "node") {
		s.Args = append(s.Args, "--disk", s.OnDisk("node"))
	}
	c.Servers, c.Disks = append(c.Servers, s), append(c.Disks, disk)
	if len(c.Servers) == 1 {
		return s.Start(ctx)
	}
	return s.Join(ctx, c.Servers[0])
}

// OnDisk returns a path on the modelled disk of a cluster's server.
func (s *Server) OnDisk(name string) string { return filepath.Join(s.Dir, "disk", name) }

// Shape changes the speed of all links.
func (c *Cluster) Shape(mbits int) (err error) {
	c.Mbits = mbits
	for _, s := range c.Servers {
		err = errors.Join(err, s.Shape(mbits))
	}
	return err
}

// SetFast turns the delays of all disks off or on again.
func (c *Cluster) SetFast(fast bool) {
	for _, d := range c.Disks {
		d.SetFast(fast)
	}
}

// Healthy waits until every server says that the cluster is healthy.
func (c *Cluster) Healthy(ctx context.Context) error {
	for _, s := range c.Servers {
		if _, err := Eventually(ctx, startTime, "the cluster is healthy", s.Healthy); err != nil {
			return err
		}
	}
	return nil
}

// Idle waits until links and disks carry next to nothing.
func (c *Cluster) Idle(ctx context.Context) error {
	_, err := Eventually(ctx, startTime, "the cluster is idle", func(ctx context.Context) error {
		n, err := c.Count(func() error { return retry.Sleep(ctx, 500*time.Millisecond) })
		if err == nil && n.Network+n.DiskRead+n.DiskWritten > 2<<20 {
			err = fmt.Errorf("bytes in half a second: %+v", n)
		}
		return err
	})
	return err
}

// Counts are the bytes of all links and disks, and the disks' flushes.
type Counts struct{ Network, DiskRead, DiskWritten, Flushes int64 }

// Count returns what links and disks carry while fn runs.
func (c *Cluster) Count(fn func() error) (Counts, error) {
	var n Counts
	add := func(sign int64) error {
		for i, s := range c.Servers {
			received, err := s.Received()
			if err != nil {
				return err
			}
			n.Network += sign * received
			n.DiskRead += sign * c.Disks[i].ReadBytes.Load()
			n.DiskWritten += sign * c.Disks[i].WrittenBytes.Load()
			n.Flushes += sign * c.Disks[i].Flushes.Load()
		}
		return nil
	}
	err := errors.Join(add(-1), fn(), add(1))
	return n, err
}

// Kill ends all servers.
func (c *Cluster) Kill() {
	for _, s := range c.Servers {
		s.Kill()
	}
}
