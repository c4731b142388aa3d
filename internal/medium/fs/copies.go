package fs

import (
	"maps"
	"slices"
)

// A replay repeats a copy from whatever its source then holds. So while a copy is in a session's journal, its source
// is not deleted, and the session begins to write the destination through before the source changes.

// fileCopy is a copy between two inodes.
type fileCopy struct{ from, to uint64 }

// noteCopy prepares a copy that the client's journal may have to repeat.
func (c *Client) noteCopy(from, to uint64) error {
	if !c.sharesJournal() || !c.session.checkpointed.Load() {
		return nil
	}
	if err := c.announce(); err != nil {
		return err
	}
	defer c.changing.Add(-1)
	c.noteChange(to)
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	mu.Lock()
	if w.copies == nil {
		w.copies = map[uint64]map[uint64]uint64{}
	}
	if w.copies[from] == nil {
		w.copies[from] = map[uint64]uint64{}
	}
	full := len(w.copies) > MaxJournal || len(w.copies[from]) > MaxJournal
	w.copies[from][to] = w.round
	mu.Unlock()
	if full {
		return c.excludeCopies(from)
	}
	if err := c.resolveConflicts(from, false); err != nil { // No other replay may pass through older states of the source.
		return err
	}
	return c.dependOn(from)
}

// protectCopies is called before and after the client changes an inode. A replayed change has done so before the crash.
func (c *Client) protectCopies(ino uint64) error {
	for _, o := range c.f.clients.all() {
		if !o.sharesJournal() || c.repeating() {
			continue
		}
		if err := o.excludeCopies(ino); err != nil {
			return err
		}
	}
	return nil
}

// excludeCopies keeps the session from replaying its copies of an inode, and the copies of those.
func (c *Client) excludeCopies(ino uint64) error {
	list := c.copiesOf(ino)
	for _, copied := range slices.Backward(list) { // A replay refuses a copy whose source alone is written through.
		if err := c.writeThrough(copied.to); err != nil {
			return err
		}
	}
	c.forgetCopies(list)
	return nil
}

// copiesOf returns the session's copies that derive from an inode.
func (c *Client) copiesOf(ino uint64) (list []fileCopy) {
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	mu.Lock()
	defer mu.Unlock()
	if w.copies[ino] == nil {
		return nil
	}
	seen := map[uint64]bool{ino: true}
	for queue := []uint64{ino}; len(queue) > 0; queue = queue[1:] {
		for to := range w.copies[queue[0]] {
			list = append(list, fileCopy{queue[0], to})
			if !seen[to] {
				seen[to], queue = true, append(queue, to)
			}
		}
	}
	return list
}

// forgetCopies drops copies that will not be replayed.
func (c *Client) forgetCopies(list []fileCopy) {
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	for _, copied := range list {
		mu.Lock()
		delete(w.copies[copied.from], copied.to)
		if len(w.copies[copied.from]) == 0 {
			delete(w.copies, copied.from)
		}
		mu.Unlock()
		c.f.released(copied.from)
	}
}

// expireCopies drops the copies that are at least so many checkpoints old.
func (c *Client) expireCopies(rounds uint64) {
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	var sources []uint64
	mu.Lock()
	for from, destinations := range w.copies {
		maps.DeleteFunc(destinations, func(_, round uint64) bool { return round+rounds <= w.round })
		if len(destinations) == 0 {
			delete(w.copies, from)
			sources = append(sources, from)
		}
	}
	mu.Unlock()
	for _, ino := range sources {
		c.f.released(ino)
	}
}

// hasCopied reports whether the client's journal may have a copy of an inode.
func (c *Client) hasCopied(ino uint64) bool {
	if c.session == nil {
		return false
	}
	c.f.recoveries.conflicts.Lock()
	defer c.f.recoveries.conflicts.Unlock()
	return c.session.copies[ino] != nil
}
