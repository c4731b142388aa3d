package node

import (
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// maxSyncs is how many goroutines sync files at once. Each takes a thread.
const maxSyncs = 64

// looseWrite is a write without a flush of its own.
type looseWrite struct {
	file       host.File
	off, bytes int64
	shared     bool // A flush of another file serves it too.
	err        error
}

// flushWrites makes completed writes durable, or sets their errors: what one flush serves by one, all else by a sync of
// its file. That a write is shared is only an expectation until its file has confirmed it here.
func flushWrites(list []*looseWrite) {
	var last *looseWrite
	alone := false
	for _, w := range list {
		if w.shared = w.shared && w.file.InPlace(w.off, w.bytes); w.shared {
			last = w
		} else {
			alone = true
		}
	}
	if alone {
		flushAlone(list)
	}
	if last == nil {
		return
	}
	err := last.file.Sync()
	for _, w := range list {
		if w.shared {
			w.err = err
		}
	}
}

// flushAlone syncs the files of those writes that no other's flush serves, side by side. All were written before, so
// the first commit of the file system's journal serves them all, and the kernel merges the flushes of the disk.
func flushAlone(list []*looseWrite) {
	var wg sync.WaitGroup
	var own *looseWrite // This goroutine syncs it.
	started := 0
	for _, w := range list {
		switch {
		case w.shared:
		case own == nil:
			own = w
		default:
			wg.Go(func() { w.err = w.file.Sync() })
			if started++; started%maxSyncs == 0 {
				wg.Wait()
			}
		}
	}
	own.err = own.file.Sync()
	wg.Wait()
}

// syncUnclean syncs the unsealed segments that a killed process may have written to, with shared flushes.
// It returns the outcome for each file that opened.
func (n *Node) syncUnclean(loaded *loadedStates) map[atoll.SegmentID]error {
	var ids []atoll.SegmentID
	for id, st := range loaded.all {
		if st.flags&(exists|sealed) == exists && (!loaded.clean || st.flags&unclean != 0) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, compareIDs)
	outcomes := make(map[atoll.SegmentID]error, len(ids))
	for some := range slices.Chunk(ids, maxSyncs) {
		var opened []atoll.SegmentID
		var writes []*looseWrite
		for _, id := range some {
			if f, err := n.fs.Open(segmentPath(id)); err == nil {
				opened, writes = append(opened, id), append(writes, &looseWrite{file: f})
			}
			n.opts.Progress()
		}
		flushWrites(writes)
		for i, w := range writes {
			outcomes[opened[i]] = w.err
			_ = w.file.Close() // Nothing was written.
		}
	}
	return outcomes
}

// syncOnce syncs a segment's file that is being loaded, unless syncUnclean has: a second sync would hide an error (S6).
func (n *Node) syncOnce(id atoll.SegmentID, f host.File) error {
	if err, synced := n.syncedAtOpen[id]; synced {
		return err
	}
	return f.Sync()
}
