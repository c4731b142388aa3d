package fuse

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/retry"
)

// A mount's requests draw on the server's memory through two windows. A large READ waits in one before it gets its
// buffer. A WRITE has its buffer as soon as it is read, so a mount reads no further while the other window is full. The
// requests then wait in the kernel, or in the relay's connection.
//
// A running request may depend on one that is not read yet, as when it waits for a notice. So a mount that stays full
// reads on, one large request at a time. It does not wait at all while its kernel is asked to write back (throttle.go).

const (
	// windowFloor lets each mount have two of the largest requests in each window.
	windowFloor = 2 * maxTransfer
	// A full window holds up the next request for fullWait, or for overrunWait once such requests have overrun the share.
	fullWait    = 100 * time.Millisecond
	overrunWait = time.Second
)

// intake is the window of the requests that a mount has read. The zero value has no limit.
type intake struct {
	*budget.Window
	share *budget.Share
}

func newIntake(memory *budget.Pool) intake {
	share := memory.Share(budget.MountRequests)
	return intake{share.NewWindow(windowFloor), share}
}

// admit counts n bytes after waiting briefly for them, and reports whether they fit.
func (in intake) admit(ctx context.Context, n int64) bool {
	if in.Try(n) {
		return true
	}
	patience := fullWait
	if in.share.Overrun() {
		patience = overrunWait
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return in.Take(ctx, n)
}

// The server remembers each node that a kernel has cached, and a kernel drops them only when its own machine is short of
// memory. So mounts with too many ask their kernels to drop some that nobody uses.

const (
	// nodeBytes is what a node costs in the file system's client and in the journal.
	nodeBytes = 64
	// uncountedNodes is how many nodes a mount may have whatever the others do.
	uncountedNodes = 1 << 12
	// A mount counts its nodes after countNodesEvery requests or tidyEvery, but at most once in prunePause.
	countNodesEvery = 64
	prunePause      = time.Second

	noticePrune = 9
	// pruneMinor is the first version of the protocol with that notice (Linux 6.18).
	pruneMinor = 45
	// maxPruned nodes fit into a packet of the noticeProxy.
	maxPruned = 500
)

// noteRequest wakes limitNodes now and then.
func (s *responder) noteRequest() {
	if s.handled.Add(1)%countNodesEvery == 0 {
		select {
		case s.nodesDue <- struct{}{}:
		default:
		}
	}
}

// limitNodes keeps the kernel's nodes within the mount's part of their share, until ctx ends.
func (s *responder) limitNodes(ctx context.Context) {
	share := s.memory.Share(budget.MountNodes)
	if share == nil {
		return
	}
	part := share.Join(nil)
	defer part.Leave()
	canPrune := binary.NativeEndian.Uint32(s.init[requestHeader+4:]) >= pruneMinor
	for {
		held := s.raw.c.CountHeld()
		part.Set(int64(held) * nodeBytes)
		limit := max(int(part.Limit()/nodeBytes), uncountedNodes)
		if canPrune && held > limit {
			s.prune(ctx, held-limit*7/8)
		}
		if retry.Sleep(ctx, prunePause) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-s.nodesDue:
		case <-time.After(tidyEvery):
		}
	}
}

// prune asks the kernel to drop about n nodes. It answers with FORGET for those that are not in use.
func (s *responder) prune(ctx context.Context, n int) {
	for inodes := range s.raw.c.SampleHeld(n, maxPruned) {
		body := make([]byte, 16, 16+8*len(inodes)) // The fields are the count and padding.
		binary.NativeEndian.PutUint32(body, uint32(len(inodes)))
		for _, ino := range inodes {
			body = binary.NativeEndian.AppendUint64(body, s.raw.kernelID(ino))
		}
		if ctx.Err() != nil || !s.raw.server.notice(noticePrune, body).Ok() {
			return
		}
	}
}
