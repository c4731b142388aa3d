package fs

import "context"

// This file has what a rename or a creation does about a name that exists already.

// writeBeforeReplacing keeps a crash from leaving a rename over an existing name without the data of the file that
// takes that name (F15).
func (c *Client) writeBeforeReplacing(parent uint64, name string, newParent uint64, newName string, exchange bool) error {
	reader := c.f.trash.c // This client holds no inodes.
	target, err := reader.Lookup(newParent, newName)
	if err != nil {
		return failure(err)
	}
	source, err := reader.Lookup(parent, name)
	if err == nil {
		err = c.writeMoved(source.Ino)
	}
	if err == nil && exchange {
		err = c.writeMoved(target.Ino)
	}
	if err == ErrNotExist || err == ErrStale { // The rename reports what is missing.
		return nil
	}
	return err
}

// writeMoved orders the data of a file before its rename. Those of other clients become durable, because a journal
// would repeat the rename without them.
func (c *Client) writeMoved(ino uint64) error {
	if err := c.dependOn(ino); err != nil {
		return err
	}
	return c.Barrier(c.f.ctx, ino)
}

// OpenExisting completes an open(2) with O_CREAT whose file another client has made first. The kernel takes the
// file for new, and so neither checks permissions nor truncates. OpenExisting returns ErrAccess unless the user,
// whose further groups are unknown, is sure to be permitted.
func (c *Client) OpenExisting(ctx context.Context, parent uint64, name string, u User, want uint32, truncate bool) (Attr, error) {
	dir, err := c.Attr(parent)
	if err != nil {
		return Attr{}, err
	}
	a, err := c.Lookup(parent, name)
	if err != nil {
		return Attr{}, err
	}
	ino := a.Ino
	if !surelyPermitted(&dir, &a, u, want) || c.f.mayHaveACL(ino) {
		err = ErrAccess
	}
	if err == nil && truncate && a.Size > 0 {
		a, err = c.For(0).truncateUnrecorded(ctx, ino)
	}
	if err == nil {
		err = c.markDurably(ino) // A replay would make the file.
	}
	if err != nil {
		c.Forget(ino, 1)
	}
	return a, err
}

func surelyPermitted(dir, file *Attr, u User, want uint32) bool {
	const sticky = 0o1000
	plain := file.Mode&(typeMask|SetIDBits) == modeReg
	protected := dir.Mode&sticky != 0 && file.UID != u.UID // Linux may refuse this by fs.protected_regular.
	granted := file.Mode & (file.Mode >> 3)                // Root counts as any user, since it may lack its capabilities.
	switch {
	case u.UID == file.UID:
		granted = file.Mode >> 6
	case u.GID == file.GID:
		granted = file.Mode >> 3
	}
	return plain && !protected && granted&want == want
}

// truncateUnrecorded empties a file for a request that a replay would not repeat.
func (c *Client) truncateUnrecorded(ctx context.Context, ino uint64) (Attr, error) {
	if err := c.Exclude(ino); err != nil {
		return Attr{}, err
	}
	return c.SetAttr(ctx, ino, Set{Fields: SetSize})
}

// markDurably stores that the client's request was applied, and has returned an inode.
func (c *Client) markDurably(ino uint64) error {
	if err := c.f.begin(); err != nil {
		return err
	}
	defer c.f.end()
	b := c.f.index.batch()
	c.mark(b, ino)
	if err := b.commit(); err != nil {
		return err
	}
	return c.f.index.sync()
}
