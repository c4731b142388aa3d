package mimei

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// The octets of a right, by how far they are shifted.
const (
	everyone = 0
	owner    = 8
	members  = 16
	sameApp  = 24
)

const allRights = mimei.RightList | mimei.RightWrite | mimei.RightRead | mimei.RightVersion | mimei.RightAdmin

// rights tells what a session may do with a medium.
func (r *record) rights(x *session) uint64 {
	if x.admin {
		return allRights
	}
	has := r.Right >> everyone
	if !x.guest {
		if x.uid == r.Author {
			has |= r.Right >> owner
		}
		own := r.Members[x.uid]
		if own&mimei.MemberDefault != 0 {
			own |= r.Right >> members
		}
		has |= own
		if x.app != "" && x.app == r.App {
			has |= r.Right >> sameApp
		}
	}
	return has & allRights
}

// newRight is the right of a new medium: 0 leaves it to the owner.
func newRight(right uint64) uint64 {
	if right == 0 {
		right = allRights << owner
	}
	return right
}

// allowed finds a medium with which the session may do what is wanted now.
func (s *Service) allowed(ctx context.Context, x *session, mid string, want uint64) (*record, error) {
	r, err := s.entitled(ctx, x, mid, want)
	if err == nil && r.Importing && want&mimei.RightWrite != 0 {
		return nil, fail(mimei.ErrConflict, `cur of medium %s is a part of an import; retry when that has ended or was rolled back, as MMDelVers "cur" does`, mid)
	}
	return r, err
}

// entitled finds a medium on which the session has the rights that are wanted. To those
// who may not even know of it, it does not exist.
func (s *Service) entitled(ctx context.Context, x *session, mid string, want uint64) (*record, error) {
	r, err := s.record(ctx, mid)
	if errors.Is(err, mimei.ErrNotExist) || err == nil && r.Name != "" {
		r, err = s.adopt(ctx, x, mid, r)
	}
	if err != nil {
		return nil, err
	}
	has := r.rights(x)
	if has&want != want && r.Name != "" {
		who, err := s.grantee(ctx, x)
		if err != nil {
			return nil, err
		}
		has |= grantedRights(who, r.Name, r.ID, r.Owner)
	}
	if has&want == want {
		return r, nil
	}
	if has == 0 {
		return nil, fail(mimei.ErrNotExist, "there is no medium %q", shorten(mid))
	}
	return nil, fail(mimei.ErrRight, "medium %s: the right to %s is missing", mid, rightName(want&^has))
}

func rightName(want uint64) string {
	for _, r := range []struct {
		bit  uint64
		name string
	}{{mimei.RightRead, "read"}, {mimei.RightWrite, "write"}, {mimei.RightVersion, "make and change versions"}, {mimei.RightAdmin, "administer it"}} {
		if want&r.bit != 0 {
			return r.name
		}
	}
	return "know of it"
}

// medium finds the medium of a mid, or of a handle if the mid is empty or one.
func (s *Service) medium(ctx context.Context, sid, mid string, want uint64) (*session, *record, error) {
	x, err := s.session(sid)
	if err != nil {
		return nil, nil, err
	}
	if mid == "" {
		mid = sid
	}
	s.mu.Lock()
	if h := s.mu.handles[mid]; h != nil {
		mid = h.mid
	}
	s.mu.Unlock()
	if mid == "" {
		return nil, nil, fail(mimei.ErrArg, "no mid is given, and the session has none")
	}
	r, err := s.allowed(ctx, x, mid, want)
	return x, r, err
}

// madeBy fails unless the session's user has made a Mac file, or is an administrator. Only
// their handles do without a medium whose rights are asked in every call.
func (s *Service) madeBy(ctx context.Context, x *session, id string) error {
	if x.admin {
		return nil
	}
	return s.book(ctx, func(tx *db.Tx) error {
		made, err := tx.SHas(keyUp(id), []byte(x.uid))
		if err == nil && !made {
			err = fail(mimei.ErrNotExist, "you have made no file %q; name a medium that refers to it", shorten(id))
		}
		return err
	})
}

// MMSetRight sets the rights of everyone and the groups, with member "", or of one
// user.
func (c calls) MMSetRight(ctx context.Context, sid, mid, member string, right uint64) error {
	x, r, err := c.s.medium(ctx, sid, mid, mimei.RightAdmin)
	if err != nil {
		return err
	}
	if member != "" && right > 0xff {
		return fail(mimei.ErrArg, "right %#x of a member: want one octet", right)
	}
	if member != "" && !isDigest(member) {
		return fail(mimei.ErrArg, "member %q is not a uid", shorten(member))
	}
	_, err = c.s.change(ctx, r.Mid, func(_ *db.Tx, r *record) error {
		switch {
		case member == "":
			r.Right = newRight(right)
		case right == 0:
			delete(r.Members, member)
		default:
			r.Members[member] = right
		}
		if !x.admin && r.rights(x)&mimei.RightAdmin == 0 {
			return fail(mimei.ErrArg, "you would lose the right to administer the medium yourself; let another administrator do it")
		}
		return nil
	})
	if err == nil {
		c.s.noteChange(ctx, r, fmt.Sprintf("set MiMei rights of %s to %#x", cmp.Or(member, "everyone and the groups"), right))
	}
	return err
}

// MMGetRight returns the rights that a user has, or with uid "" those of everyone
// and the groups.
func (c calls) MMGetRight(ctx context.Context, sid, mmid, uid string) (uint64, error) {
	_, r, err := c.s.medium(ctx, sid, mmid, mimei.RightList)
	if err != nil || uid == "" {
		if err != nil {
			return 0, err
		}
		return r.Right, nil
	}
	return r.rights(&session{uid: uid}), nil
}
