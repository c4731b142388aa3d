//go:build linux

package node

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// freezeLimit is when a helper thaws by itself, should the plugin hang. The plugin thaws earlier.
const freezeLimit = 45 * time.Second

// serveFreezes lets the controller freeze a staged volume for snapshots, until stopFreezes.
func (s *Service) serveFreezes(v *volume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.freezers[v.ID] != nil || s.life.Err() != nil {
		return
	}
	ctx, cancel := context.WithCancel(s.life)
	id, ended := v.ID, make(chan struct{})
	s.freezers[id] = func() {
		cancel()
		<-ended
	}
	s.wg.Go(func() {
		defer close(ended)
		s.o.Cluster.ServeFreezes(ctx, id, s.o.NodeID, s.o.Log, func(ctx context.Context) (func(), error) { return s.freeze(ctx, id) })
	})
}

// stopFreezes returns when no freeze has the volume open.
func (s *Service) stopFreezes(id string) {
	s.mu.Lock()
	stop := s.freezers[id]
	delete(s.freezers, id)
	s.mu.Unlock()
	if stop != nil {
		stop()
	}
}

// freeze writes out what the kernel has cached for a volume. Writers to ext4 and XFS then wait
// until thaw is called.
func (s *Service) freeze(ctx context.Context, id string) (thaw func(), err error) {
	v, err := s.load(id)
	switch {
	case err != nil:
		return nil, err
	case v == nil || !v.Ready || !v.helperAlive():
		return nil, fmt.Errorf("volume %s is not staged on node %s: %w", id, s.o.NodeID, atoll.ErrUnavailable)
	case v.Access.ReadOnly:
		return func() {}, nil
	case v.Access.Block:
		return func() {}, host.SyncPath(v.Device)
	case v.shared():
		return func() {}, syncFileSystem(v.Staging)
	}
	return s.holdFrozen(ctx, v)
}

// holdFrozen has a helper on the host freeze the file system. The helper thaws it when its input ends, even if the
// plugin's whole container is killed.
func (s *Service) holdFrozen(ctx context.Context, v *volume) (thaw func(), err error) {
	root, err := v.openRoot()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	var log bytes.Buffer
	cmd := s.command(Job{Kind: JobFreeze, VolumeID: v.ID, Dir: "/proc/self/fd/3", Timeout: freezeLimit})
	cmd.ExtraFiles, cmd.Stderr = []*os.File{root}, &log
	input, inErr := cmd.StdinPipe()
	output, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	if err := s.start(cmd); err != nil {
		return nil, fmt.Errorf("start the helper: %w", err)
	}
	end := func() error {
		_ = input.Close() // The helper's exit status reports any failure.
		err := cmd.Wait()
		if err == nil {
			return nil
		}
		if !cmd.ProcessState.Exited() { // The helper was killed.
			v.thaw()
		}
		return helperError(log.String(), err)
	}
	stop := context.AfterFunc(ctx, func() { _ = input.Close() }) // The helper then thaws right after it freezes.
	_, err = bufio.NewReader(output).ReadString('\n')
	if !stop() || err != nil {
		return nil, fmt.Errorf("freeze volume %s: %w", v.ID, errors.Join(ctx.Err(), end()))
	}
	return func() {
		if err := end(); err != nil {
			s.o.Log.Warn("freeze ended early", "volume", v.ID, "name", v.Name, "err", err)
		}
	}, nil
}

// thaw thaws the volume's ext4 or XFS if that is frozen.
func (v *volume) thaw() {
	if v.shared() {
		return
	}
	if root, err := v.openRoot(); err == nil {
		const ioctlThaw = 0xc0045878                       // This is FITHAW.
		_ = unix.IoctlSetInt(int(root.Fd()), ioctlThaw, 0) // This fails if the file system is not frozen.
		_ = root.Close()
	}
}

// syncFileSystem writes out all changed pages. On a shared file system only mappings have any.
func syncFileSystem(dir string) error {
	root, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(root.Fd())), root.Close())
}
