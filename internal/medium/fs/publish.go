package fs

import (
	"maps"
	"slices"
	"time"
)

// What a program has changed in a mapping must reach the file system before its write lock ends. That costs its
// kernel the file's cached pages, so a sole mount puts it off until a second one comes.

const (
	// writebackTime is longer than Linux keeps a changed page by default.
	writebackTime = time.Minute
	// maxUnpublished bounds the files for which one mount puts it off.
	maxUnpublished = 1024
)

// MustPublish reports whether the client's kernel has to write back a file's mappings before a lock request. A WAL
// index is exempt, since no other mount can use it meanwhile.
func (c *Client) MustPublish(ino uint64, l Lock) bool {
	t, s, h := &c.f.locks, c.session, heldLock{LockHolder{c, l.Owner, l.Flock}, l}
	t.mu.Lock()
	defer t.mu.Unlock()
	writes := slices.ContainsFunc(t.heldIn(ino, h), func(part Lock) bool { return part.Kind == WriteLock })
	if !writes || l.Kind == WriteLock || slices.ContainsFunc(t.files[ino], t.usesWALIndex) {
		return false
	}
	if len(s.unpublished) >= maxUnpublished {
		maps.DeleteFunc(s.unpublished, func(_ uint64, at time.Time) bool { return time.Since(at) > writebackTime })
	}
	if c.HasOtherMounts() || len(s.unpublished) >= maxUnpublished {
		return true
	}
	s.unpublished[ino] = time.Now()
	return false
}

// takeUnpublished returns the notices that make the client's kernel write back what it has put off. lockTable.mu is held.
func (c *Client) takeUnpublished() (list []Change) {
	if c.session == nil {
		return nil
	}
	for ino := range c.session.unpublished {
		list = append(list, Change{Ino: ino, Data: true, Dated: true})
	}
	clear(c.session.unpublished)
	return list
}

// requestPublishing asks all mounts to write back what they have put off.
func (f *FS) requestPublishing() {
	for _, c := range f.clients.all() {
		f.locks.mu.Lock()
		list := c.takeUnpublished()
		f.locks.mu.Unlock()
		for _, ch := range list {
			c.o.Notify(ch)
		}
	}
}
