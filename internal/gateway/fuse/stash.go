package fuse

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// stashBatch is how many files one message carries; the kernel allows 253.
	stashBatch = 200
	// stashBytes is what the messages may take together, about 100 bytes for each file.
	stashBytes = 8 << 20
)

// stash ends the mirror, which may be nil, but keeps its locks: it sends the files into a socket,
// and returns the end from which unstash receives them. A process that had them open could not
// close them, or exit, while nobody serves the mount.
func (m *mirror) stash() (socket int, err error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("keep locks: %w", err)
	}
	defer unix.Close(ends[1])
	if m == nil {
		return ends[0], nil
	}
	_ = unix.SetsockoptInt(ends[1], unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, stashBytes) // This works only for root.
	m.mu.Lock()
	for batch := range slices.Chunk(slices.Collect(maps.Keys(m.files)), stashBatch) {
		var fds []int
		for _, k := range batch {
			fds = append(fds, m.files[k])
		}
		keys, _ := json.Marshal(batch) // Encoding these plain values cannot fail.
		if err = unix.Sendmsg(ends[1], keys, unix.UnixRights(fds...), nil, unix.MSG_DONTWAIT); err != nil {
			break
		}
	}
	m.mu.Unlock()
	if err != nil {
		return -1, errors.Join(fmt.Errorf("keep locks: %w", err), unix.Close(ends[0]))
	}
	m.open(false)
	return ends[0], nil
}

// unstash begins a mirror with the files of stash.
func (m *mirror) unstash(socket int) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	text, control := make([]byte, 64<<10), make([]byte, unix.CmsgSpace(4*stashBatch))
	for {
		n, size, _, _, err := unix.Recvmsg(socket, text, control, unix.MSG_DONTWAIT|unix.MSG_CMSG_CLOEXEC)
		if err == unix.EAGAIN || err == nil && n == 0 {
			m.on = true
			return nil
		} else if err != nil {
			return err
		}
		var keys []mirrored
		fds := receivedFiles(control[:size])
		if err := json.Unmarshal(text[:n], &keys); err != nil || len(keys) != len(fds) {
			go closeAll(append(fds, slices.Collect(maps.Values(m.files))...)) // Closing blocks until the mount is aborted.
			clear(m.files)
			return fmt.Errorf("%d files for %d locks (%v): %w", len(fds), len(keys), err, atoll.ErrCorrupt)
		}
		for i, k := range keys {
			m.files[k] = fds[i]
		}
	}
}
