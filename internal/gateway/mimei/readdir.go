package mimei

import (
	"context"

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
		kept := s.keepUnread(h, u.list)
		u.complete = u.complete && kept == len(u.list)
		u.list = append([]*mimei.FileInfo(nil), u.list[:kept]...) // The copy lets the others be freed.
	}
	return out, nil
}

// keepUnread has a handle hold memory for as many of the entries as fit, in place of earlier ones, and returns that number.
func (s *Service) keepUnread(h *handle, list []*mimei.FileInfo) (kept int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropUnread(h)
	if s.mu.handles[h.id] != h {
		return 0
	}
	free := s.listings.Limit() - s.listings.Used()
	for _, e := range list {
		size := entryBytes + int64(len(e.FName))
		if h.unreadBytes+size > free {
			break
		}
		h.unreadBytes, kept = h.unreadBytes+size, kept+1
	}
	s.listings.Add(h.unreadBytes)
	return kept
}

// dropUnread gives back the memory of a handle's unread entries. s.mu is held.
func (s *Service) dropUnread(h *handle) {
	s.listings.Add(-h.unreadBytes)
	h.unreadBytes = 0
}
