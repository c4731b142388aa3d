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

// mountPlace says who serves a mount.
type mountPlace int

const (
	atPrimary mountPlace = iota
	atGateway            // The second server relays the mount.
	atClient             // A process of its own relays the mount, as with --client.
	exclusive            // The primary serves the mount, which is made with --exclusive.
)

// mountAt mounts a file system on a new directory.
func (r *comparison) mountAt(ctx context.Context, d *deployment, place mountPlace, medium, archive string) (*mountPoint, error) {
	m, s := r.newMountPoint(filepath.Join(d.dir, fmt.Sprint(medium, place)), archive, d.pids()), d.primary()
	switch place {
	case atClient:
		pid, err := r.mountDaemon(ctx, m.dir, exec.Command(s.bin, "--server", s.api(), "mount", "--client", "--foreground", medium, m.dir))
		m.pids = append(m.pids, pid)
		return m, err
	case atGateway:
		s = d.servers[1]
	}
	if err := os.Mkdir(m.dir, 0o700); err != nil {
		return nil, err
	}
	// The server is killed first, so that it cannot finish a mount that was interrupted.
	r.add(func() error { return errors.Join(s.kill(), detachMount(m.dir)) })
	if place == exclusive {
		return m, s.run(ctx, "mount", "--exclusive", medium, m.dir)
	}
	return m, s.run(ctx, "mount", medium, m.dir)
}

// mountNew creates a file system at the first server, mounts it at the places, and returns the last mount.
func (r *comparison) mountNew(ctx context.Context, d *deployment, medium, archive string, places ...mountPlace) (m *mountPoint, err error) {
	if err = d.primary().run(ctx, "fs", "create", medium); err == nil {
		err = d.pin(ctx, medium)
	}
	for i := 0; i < len(places) && err == nil; i++ {
		m, err = r.mountAt(ctx, d, places[i], medium, archive)
	}
	return m, err
}

// detachMount needs force, because an unmount after a crash waits for the replay of the journal.
func detachMount(dir string) error {
	if err := unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// reread searches a tree again and again, after a pass that is not timed. It spans several expiries of the cache.
func (m *mountPoint) reread(ctx context.Context, during time.Duration) (s sample, err error) {
	dir := filepath.Join(m.dir, "tree")
	if os.Mkdir(dir, 0o700) == nil {
		if _, err := capture(exec.CommandContext(ctx, "tar", "-xf", m.archive, "-C", dir)); err != nil {
			return s, err
		}
	}
	search := func() ([]byte, error) { return capture(exec.CommandContext(ctx, "grep", "-rc", "Copyright", dir)) }
	_, err = search()
	before, start := cpu(m.pids...), time.Now()
	for err == nil && time.Since(start) < during {
		var counts []byte
		counts, err = search()
		for range bytes.Lines(counts) {
			s.operations++
		}
	}
	s.took, s.cpu = time.Since(start), cpu(m.pids...)-before
	return s, err
}
