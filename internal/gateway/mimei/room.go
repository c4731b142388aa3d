package mimei

import (
	"context"
	"hash/crc32"
	"strconv"

	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// A Mac file belongs to the user who brought it first, so its file system knows what each
// has. Temporary files count nowhere there; what is written to them is counted here.

// number is what the file system of Mac files knows the session's user by.
func (x *session) number() uint32 { return crc32.ChecksumIEEE([]byte(x.uid)) }

// room returns how many bytes a user may have beside its Mac files, which are in t; nil if any.
func (s *Service) room(ctx context.Context, x *session, t tree) (*int64, error) {
	if x.admin {
		return nil, nil
	}
	terms, err := s.terms(ctx, serviceMedia, x.uid)
	if err != nil || terms[termBytes] == "" {
		return nil, err
	}
	left, err := strconv.ParseInt(terms[termBytes], 10, 64)
	if err != nil {
		return nil, err
	}
	_, used, err := t.Quota(ctx, files.OfUser(x.number()))
	left -= used.Size
	return &left, err
}

// fits fails unless so many bytes fit in what room has returned.
func fits(n int64, room *int64) error {
	if room != nil && n > *room {
		return fail(mimei.ErrQuota, "your files would take %d bytes more, and your quota has %d left; an administrator can raise it", n, max(0, *room))
	}
	return nil
}

// spend counts what is to be written to the file of a handle, if that has a bound.
func (s *Service) spend(h *handle, n int) error {
	if h.file.room == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := fits(s.mu.spent[h.session.uid]+int64(n), h.file.room); err != nil {
		return err
	}
	if s.mu.handles[h.id] != nil { // else it has given back already
		h.file.spent += int64(n)
		s.mu.spent[h.session.uid] += int64(n)
	}
	return nil
}

// giveBack takes back what spend has counted. The caller holds s.mu.
func (s *Service) giveBack(h *handle) {
	if h.file == nil {
		return
	}
	uid := h.session.uid
	if s.mu.spent[uid] -= h.file.spent; s.mu.spent[uid] == 0 {
		delete(s.mu.spent, uid)
	}
	h.file.spent = 0
}
