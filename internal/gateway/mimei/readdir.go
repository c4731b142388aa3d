package mimei

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/mimei"
)

// MFReaddir returns the next count entries of a directory in the order of their
// names, all that are left if count is not positive. At the end there are none, but
// a count of 0 then lists the whole directory again.
func (c calls) MFReaddir(ctx context.Context, fsid string, count ...int) ([]*mimei.FileInfo, error) {
	h, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return nil, err
	}
	return c.s.readDir(ctx, h, t, ino, count)
}

// unread is the position of MFReaddir in a directory.
type unread struct {
	list     []*mimei.FileInfo // These entries are next.
	complete bool              // No entries follow those of list.
	after    string            // The last entry that was returned has this name.
	ended    bool              // The caller knows that nothing is left.
}

// readDir lists a directory once, and keeps the entries that the caller has not asked for yet. If memory is short it
// keeps only the first of them, and lists the directory again for the others.
func (s *Service) readDir(ctx context.Context, h *handle, t tree, ino uint64, count []int) ([]*mimei.FileInfo, error) {
	h.file.mu.Lock()
	defer h.file.mu.Unlock()
	u := &h.file.unread
	if u.ended && len(count) > 0 && count[0] == 0 {
		*u = unread{}
	}
	all := len(count) == 0 || count[0] <= 0
	lists := !u.complete && (all || count[0] > len(u.list))
	if lists {
		list, err := t.page(ctx, ino, u.after, 0)
		if err != nil {
			return nil, err
		}
		u.list, u.complete = list, true
	}
	n := len(u.list)
	if u.ended = all || count[0] > n; !u.ended {
		n = count[0]
	}
	out := append([]*mimei.FileInfo{}, u.list[:n]...)
	if u.list = u.list[n:]; n > 0 {
		u.after = out[n-1].FName
	}
	if lists || len(u.list) == 0 {
		s.keepUnread(h)
	}
	return out, nil
}

// keepUnread has a handle hold memory for as many of its entries as fit, and drops the others. h.file.mu is held.
func (s *Service) keepUnread(h *handle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropUnread(h)
	free := int64(0)
	if s.mu.handles[h.id] == h {
		if _, need := fitting(h.file.unread.list, s.listings.Limit()); need > s.listings.Limit()-s.listings.Used() {
			s.trimListers()
		}
		free = s.listings.Limit() - s.listings.Used()
	}
	s.trimUnread(h, free)
}

// trimListers frees memory for one more handle: idle handles lose their entries, and the others keep an equal part. s.mu is held.
func (s *Service) trimListers() {
	idleSince, busy := time.Now().Add(-budget.StallTime).UnixNano(), int64(1)
	for h := range s.mu.listers {
		if h.used.Load() >= idleSince {
			busy++
		}
	}
	for h := range s.mu.listers {
		part := s.listings.Limit() / busy
		if h.used.Load() < idleSince {
			part = 0
		}
		if h.unreadBytes > part && h.file.mu.TryLock() { // Waiting would reverse the order of the locks.
			s.trimUnread(h, part)
			h.file.mu.Unlock()
		}
	}
}

// trimUnread keeps and counts the first entries of a handle that fit into limit bytes. s.mu and h.file.mu are held.
func (s *Service) trimUnread(h *handle, limit int64) {
	u := &h.file.unread
	kept, bytes := fitting(u.list, limit)
	u.complete = u.complete && kept == len(u.list)
	u.list = append([]*mimei.FileInfo(nil), u.list[:kept]...) // The copy lets the others be freed.
	if kept == 0 {
		s.dropUnread(h)
		return
	}
	s.listings.Add(bytes - h.unreadBytes)
	h.unreadBytes, s.mu.listers[h] = bytes, struct{}{}
}

// fitting returns how many of the first entries fit into limit bytes, and their memory.
func fitting(list []*mimei.FileInfo, limit int64) (n int, bytes int64) {
	for _, e := range list {
		size := entryBytes + int64(len(e.FName))
		if bytes+size > limit {
			break
		}
		n, bytes = n+1, bytes+size
	}
	return n, bytes
}

// dropUnread gives back the memory of a handle's unread entries. s.mu is held.
func (s *Service) dropUnread(h *handle) {
	s.listings.Add(-h.unreadBytes)
	h.unreadBytes = 0
	delete(s.mu.listers, h)
}
