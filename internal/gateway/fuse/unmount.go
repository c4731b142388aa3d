package fuse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	opDestroy = 38
	opSyncFS  = 50
	// capSyncFS is FUSE_HAS_SYNCFS of protocol 7.47, with which root gets SYNCFS without a block device.
	capSyncFS = 1 << 44

	// unmountPoll is how often the mount table is read while an unmount may be waiting.
	unmountPoll = 100 * time.Millisecond
	// lastSyncWait bounds the sync that follows an unmount.
	lastSyncWait = 2 * time.Second
)

// asRootSync turns a DESTROY or a SYNCFS, in place, into an FSYNCDIR of the root. That has the same answer, makes
// everything durable, and is known to the journal and to every primary. Other requests stay as they are.
func asRootSync(p []byte) []byte {
	if op := opcode(p); op != opDestroy && op != opSyncFS {
		return p
	}
	p = p[:unsafe.Sizeof(gofuse.FsyncIn{})]
	clear(p[requestHeader:])
	h := headerOf(p)
	h.Length, h.Opcode, h.NodeId = uint32(len(p)), opFsyncDir, gofuse.FUSE_ROOT_ID
	return p
}

// syncAfterUnmount is for mounts whose kernel does not wait at an unmount. Their last changes become durable immediately,
// not with the next periodic sync.
func syncAfterUnmount(f *fs.FS) {
	ctx, cancel := context.WithTimeout(context.Background(), lastSyncWait)
	defer cancel()
	_ = syncWithin(ctx, "the mount", func() error { return f.Sync(ctx) }) // The periodic sync tries again.
}

// unsynced reports whether a crash may have left changes in this journal alone. No request is recorded meanwhile.
func (j *journal) unsynced() bool {
	if !j.active() {
		return false
	}
	list, _ := j.plan()
	return slices.ContainsFunc(list, (*entry).changes)
}

// inTree reports whether the connection of a number is mounted anywhere.
func inTree(connection int) bool {
	for p := range places() {
		if p.minor == connection {
			return true
		}
	}
	return false
}

// unmountOwn is unmount for the process that has to answer DESTROY, or to end the connection. The system call waits for
// that, so it runs in a goroutine of owner, and this returns once the mount has left the tree. Wait for owner only
// after the connection has ended.
func unmountOwn(owner *sync.WaitGroup, dir string, flags int) error {
	at := find(dir)
	if at == nil || !hasBlockDevice(at.minor) {
		return unmount(dir, flags)
	}
	result := make(chan error, 1)
	owner.Go(func() { result <- unmount(dir, flags) })
	for {
		select {
		case err := <-result:
			return err
		case <-time.After(unmountPoll):
		}
		if !inTree(at.minor) {
			return nil
		}
	}
}

// SyncAndUnmount is umount2(2) for any user, as umount(8)'s helper. Without flags, it leaves the mount in place unless
// its changes are durable, or beyond anybody's help.
func SyncAndUnmount(ctx context.Context, dir string, flags int) error {
	if flags != 0 {
		if err := unmount(dir, flags); err != nil {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
		return nil
	}
	if IsPaused(dir) {
		return Leave(dir)
	}
	err := Sync(ctx, dir)
	// The mount is dead, another user's, of a single file, or that of a volume's device.
	cannotSync := []error{unix.ENOTCONN, unix.ECONNABORTED, unix.EACCES, unix.ENOTDIR, unix.ENOTSUP}
	if err != nil && !slices.ContainsFunc(cannotSync, func(kind error) bool { return errors.Is(err, kind) }) {
		return err
	}
	return Leave(dir)
}

// requireSynced returns ErrBusy if the mount on a directory waits for a primary to replay its changes.
func requireSynced(dir string) error {
	if at := find(dir); at != nil && at.marked(true) {
		return fmt.Errorf("unmount %s: its last changes are not durable until its server is back: %w", dir, atoll.ErrBusy)
	}
	return nil
}
