package fs

import "slices"

// MustPublish reports whether the client's kernel has to write back a file's mappings before a lock request, because
// that ends a write lock. The write-back costs the kernel the file's cached pages, so SQLite is spared where it is safe:
// no other mount can use its WAL index meanwhile, and it does not change a database through a mapping.
func (c *Client) MustPublish(ino uint64, l Lock) bool {
	t := &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.Kind == WriteLock || slices.ContainsFunc(t.files[ino], t.usesWALIndex) {
		return false
	}
	return slices.ContainsFunc(t.heldIn(ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l}), func(part Lock) bool {
		spared := locksSQLiteDatabase(part) && !c.HasOtherMounts()
		return part.Kind == WriteLock && !spared
	})
}
