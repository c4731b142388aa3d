package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// cephFSTarget is ceph-fuse on three replicas. If Ceph does not start, the others are measured without it.
func (r *comparison) cephFSTarget(archive string) target {
	diskSize := cephDiskSize(gib + r.size)
	return target{name: "cephfs", space: 3 * diskSize, start: func(ctx context.Context) (measureFunc, error) {
		if err := installed("ceph", "ceph-mon", "ceph-osd", "ceph-mds", "ceph-fuse", "monmaptool", "rbd"); err != nil {
			return nil, err
		}
		c := &cephCluster{dir: filepath.Join(r.dir, "ceph")}
		c.add(func() error { return os.RemoveAll(c.dir) })
		dir := filepath.Join(c.dir, "mount")
		err := c.start(ctx, diskSize)
		if err == nil {
			err = c.createFS(ctx)
		}
		if err == nil {
			err = c.mount(ctx, dir)
		}
		if err != nil {
			c.cleanups.run(&err)
			return nil, fmt.Errorf("%w: %w", errSkipped, err)
		}
		r.cleanups, r.pids = append(r.cleanups, c.cleanups...), append(r.pids, c.pids...)
		return r.newMountPoint(dir, archive, c.pids).measure, nil
	}}
}

// createFS makes a file system and starts its metadata server.
func (c *cephCluster) createFS(ctx context.Context) error {
	for _, args := range [][]string{
		{"osd", "pool", "create", "metadata", "16", "16"},
		{"osd", "pool", "create", "data", "32", "32"},
		{"fs", "new", "files", "metadata", "data"},
	} {
		if err := c.run(ctx, "ceph", args...); err != nil {
			return err
		}
	}
	pid, err := c.daemon(c.command(ctx, "ceph-mds", "-f", "-i", "a", "--mds-data", c.dir))
	c.pids = append(c.pids, pid)
	return err
}

func (c *cephCluster) mount(ctx context.Context, dir string) error {
	err := untilOK(ctx, 2*time.Minute, func(ctx context.Context) error {
		out, err := capture(c.command(ctx, "ceph", "mds", "stat"))
		if err == nil && !bytes.Contains(out, []byte("up:active")) {
			err = fmt.Errorf("the metadata server is not active: %s", out)
		}
		return err
	})
	if err != nil {
		return err
	}
	pid, err := c.mountDaemon(ctx, dir, c.command(ctx, "ceph-fuse", "-f", dir))
	c.pids = append(c.pids, pid)
	return err
}

// mountDaemon starts a program that serves a mount on a new directory, and returns its process id once it does.
func (c *cleanups) mountDaemon(ctx context.Context, dir string, cmd *exec.Cmd) (int, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return 0, err
	}
	c.add(func() error { return detachMount(dir) })
	pid, err := c.daemon(cmd)
	if err != nil {
		return 0, err
	}
	return pid, untilOK(ctx, time.Minute, func(context.Context) error {
		var st unix.Statfs_t
		if err := unix.Statfs(dir, &st); err != nil || st.Type != unix.FUSE_SUPER_MAGIC {
			return errors.Join(fmt.Errorf("%s has not mounted %s", filepath.Base(cmd.Path), dir), err)
		}
		return nil
	})
}
