package node

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// creation is a request for a new segment. Its caller has the id's turn.
type creation struct {
	st    state
	class atoll.BlockNo // These bits let it go beyond the high-water mark.
	file  host.File
	err   error
}

// create makes a segment, together with the others that are asked for meanwhile.
func (n *Node) create(ctx context.Context, st state, class atoll.BlockNo) error {
	n.ballast.creating.Add(st.size.Bytes())
	defer n.ballast.creating.Add(-st.size.Bytes())
	c := &creation{st: st, class: class}
	if err := n.creations.do(ctx, c); err != nil {
		return err
	}
	return c.err
}

// createAll makes the files and then the states (S3). The files stay if the states cannot be written: the next open
// finds them.
func (n *Node) createAll(list []*creation) {
	var placed []*creation
	for _, c := range list {
		if c.err = n.place(c); c.err == nil {
			placed = append(placed, c)
		}
	}
	if len(placed) == 0 {
		return
	}
	err := n.record(placed)
	for _, c := range placed {
		if c.err = err; err != nil {
			_ = c.file.Close() // Nothing was written.
			n.unreserve(c.st.size)
			continue
		}
		n.handles.release(n.handles.add(c.st.id, c.file))
		s := &seg{id: c.st.id}
		s.mu.st = c.st
		n.insert(s)
	}
}

// place reserves a segment's space and opens its file, whose name is not durable yet.
func (n *Node) place(c *creation) error {
	slot, err := n.reserve(c.st.size, c.class)
	if err != nil {
		return err
	}
	if slot == "" {
		c.file, err = n.newFile(c.st.id)
	} else if err = n.fs.Rename(slot, segmentPath(c.st.id)); err == nil {
		c.st.flags |= prewritten
		c.file, err = n.fs.Open(segmentPath(c.st.id))
	}
	if err != nil {
		n.unreserve(c.st.size)
		n.fileFailed(err)
	}
	return err
}

// record makes the names of new segments durable, and then their states.
func (n *Node) record(list []*creation) error {
	states, fromSlots := make([]state, len(list)), false
	for i, c := range list {
		states[i], fromSlots = c.st, fromSlots || c.st.flags&prewritten != 0
	}
	err := n.fs.SyncDir(segmentsDir)
	if fromSlots {
		err = errors.Join(err, n.fs.SyncDir(slotsDir))
	}
	if err != nil {
		n.fileFailed(err)
		return err
	}
	return n.putState(states...)
}

// fileFailed counts an error in making a segment's file.
func (n *Node) fileFailed(err error) {
	if errors.Is(err, atoll.ErrNoSpace) {
		n.noteNoFile()
	} else {
		n.diskError()
	}
}

// newFile makes a segment's file, whose name is not durable yet.
func (n *Node) newFile(id atoll.SegmentID) (host.File, error) {
	f, err := n.fs.Create(segmentPath(id))
	if errors.Is(err, atoll.ErrExist) { // left by a Create that failed
		return n.fs.Open(segmentPath(id))
	}
	return f, err
}

// createFile is newFile, durably.
func (n *Node) createFile(id atoll.SegmentID) (host.File, error) {
	f, err := n.newFile(id)
	if err != nil {
		return nil, err
	}
	if err := n.fs.SyncDir(segmentsDir); err != nil {
		_ = f.Close() // Nothing was written.
		return nil, err
	}
	return f, nil
}
