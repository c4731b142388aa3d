package volume

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// A replay reads the header of each batch, and each node of the map that the log changes. On hard
// disks those seeks take minutes for a log that is short in bytes. This file keeps them few.

const (
	// maxReplaySeeks take a hard disk about three seconds.
	maxReplaySeeks = 300
	// bytesPerSeek is the distance up to which nodes read headers without a seek between them.
	bytesPerSeek = 64 << 10
	// replayCheckEvery also bounds how often disks that only claim to rotate cause a checkpoint.
	replayCheckEvery = 2 * time.Second
	// nodeWindow is the aligned run of blocks whose map nodes a replay loads together.
	nodeWindow = 256
)

// boundReplay starts a checkpoint if the replay of so many bytes of log would take too many seeks.
func (v *Volume) boundReplay(logged int64) {
	if logged < maxReplaySeeks*atoll.BlockSize || !every(&v.replayChecked, replayCheckEvery) {
		return
	}
	v.pages.mu.Lock()
	seeks := min(v.pages.t.puts, logged/bytesPerSeek) + v.pages.t.dirtyNodes
	v.pages.mu.Unlock()
	if m, ok := v.store.(onMedium); ok && seeks > maxReplaySeeks && m.OnHardDisks() {
		v.forceCheckpoint()
	}
}

// prefetchNodes loads the node of a page together with those that are stored near it. It leaves errors to prepare.
func (m *pageMap) prefetchNodes(ctx context.Context, p pageNo) {
	list := m.nodesNear(p)
	if len(list) < 2 {
		return
	}
	first, last := list[0].loc.Block(), list[0].loc.Block()
	for _, w := range list {
		first, last = min(first, w.loc.Block()), max(last, w.loc.Block())
	}
	sums := make([]uint32, last+nodeBlocks-first)
	buf := host.Alloc(len(sums) * atoll.BlockSize)
	defer buf.Release()
	if m.store.ReadSums(ctx, list[0].loc.Ordinal(), first, buf.Bytes(), sums) != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, w := range list {
		if at := w.loc.Block() - first; m.fits(w, sums[at]) {
			_ = m.install(w, buf.Bytes()[at.Bytes():][:nodeBlocks*atoll.BlockSize])
		}
	}
}

// nodesNear returns the unloaded nodes in the window of a page's node, or none if that is loaded.
func (m *pageMap) nodesNear(p pageNo) (list []want) {
	m.mu.Lock()
	defer m.mu.Unlock()
	needed := m.t.needNodes(p, 1)
	if needed.none() {
		return nil
	}
	for ni, e := range m.t.top {
		near := e.loc.Ordinal() == needed.loc.Ordinal() && e.loc.Block()/nodeWindow == needed.loc.Block()/nodeWindow
		if near && e.node == nil {
			list = append(list, want{node: true, idx: uint32(ni), loc: e.loc})
		}
	}
	return list
}
