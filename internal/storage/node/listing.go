package node

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// listRetry is the first pause after a listing in the background has failed.
const listRetry = time.Minute

// listsLater reports whether Open leaves the directory to the background (S10). ext4 reads a directory in the order
// of its hashes, so a hard disk seeks once for about 60 names, and a full one takes over 30 s.
func (n *Node) listsLater(loaded *loadedStates) bool {
	mostlyPresent := 2*len(loaded.absent) < len(loaded.all) // Old tombstones go only after the listing.
	return len(loaded.all) > n.opts.MaxListed && mostlyPresent && !loaded.doubt
}

// listFiles returns the segments that have a file, and those of them that are not expected to.
func (n *Node) listFiles(expected func(atoll.SegmentID) bool) (there map[atoll.SegmentID]bool, unexpected []atoll.SegmentID, err error) {
	there = map[atoll.SegmentID]bool{}
	err = n.fs.Names(segmentsDir, func(name string) error {
		id, ok := parseSegmentName(name)
		if !ok {
			n.log.Warn("unknown file ignored", "name", segmentsDir+"/"+name)
			return nil
		}
		there[id] = true
		if !expected(id) {
			unexpected = append(unexpected, id)
		}
		return n.stopped()
	})
	return there, unexpected, err
}

// listLoop compares the directory with the states, unless Open has.
func (n *Node) listLoop() {
	for pause := listRetry; !n.states.listed.Load(); pause = min(2*pause, 24*time.Hour) {
		err := n.compareFiles()
		if err == nil || n.stopped() != nil {
			return
		}
		n.log.Warn("segment files not listed; retrying", "err", err)
		select {
		case <-n.stop:
			return
		case <-time.After(pause):
		}
	}
}

// compareFiles looks at each segment about which the directory and the states disagree.
// Both change meanwhile, so the listing alone decides nothing.
func (n *Node) compareFiles() (failed error) {
	before := n.states.snapshot()
	there, suspects, err := n.listFiles(n.states.expectsFile)
	if err != nil {
		return err
	}
	for id := range ascend(before.present, atoll.SegmentID{}) {
		if !there[id] {
			suspects = append(suspects, id)
		}
	}
	for _, id := range suspects {
		if id.Medium == 0 || id.Ordinal == 0 { // No node has made this file.
			continue
		}
		if err := n.control(context.Background(), id); err != nil { // This calls findFile.
			failed = err
			continue
		}
		s, err := n.lookup(id)
		if err == nil {
			_ = n.checkFooter(s) // The segment is listed as damaged after an error.
		}
		n.done(id)
	}
	n.states.listed.Store(failed == nil)
	return failed
}

// findFile adopts or removes a file that the states do not expect, while the directory has not been listed (S10).
// The caller has the id's turn.
func (n *Node) findFile(id atoll.SegmentID) error {
	if n.states.listed.Load() || n.states.expectsFile(id) {
		return nil
	}
	f, err := n.fs.Open(segmentPath(id))
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	if err != nil { // No listing says that there is a file.
		return err
	}
	_ = f.Close() // Nothing was written.
	st, _ := n.states.get(id)
	st, err = n.adoptOrRemove(id, st)
	if err != nil || st.flags&exists == 0 {
		return err
	}
	st = n.loadSegment(st, true)
	n.metrics.count(1, 0, 0)
	if st.flags&sealed == 0 {
		n.metrics.count(0, 1, 0)
	}
	return n.states.put(st, false) // After a crash the file is adopted again.
}
