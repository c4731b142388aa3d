package mimei

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/mimei"
)

// grantee returns a session's user with its present grants. The user's other rights are in the records.
func (s *Service) grantee(ctx context.Context, x *session) (auth.Principal, error) {
	if x.guest || x.admin {
		return auth.Principal{}, nil
	}
	u, err := s.backend.User(ctx, x.name)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && u.Mark != x.user.Mark {
		return auth.Principal{}, nil
	}
	return auth.Principal{Grants: u.Grants}, err
}

// grantedRights translates the grants for a medium of another gateway. None gives a right to versions or to administer.
func grantedRights(who auth.Principal, name, id, owner string) uint64 {
	parsed, err := atoll.ParseMediumID(id)
	o := auth.Object{Path: name, ID: parsed, Owner: owner}
	switch {
	case err != nil || name == "":
	case who.Can(auth.Write, o):
		return mimei.RightList | mimei.RightRead | mimei.RightWrite
	case who.Can(auth.Read, o):
		return mimei.RightList | mimei.RightRead
	}
	return 0
}

// rightOfHandles returns what a session's handles hold for a medium of another gateway. MiMei's own rights to such a
// medium last while it has its owner.
func (r *record) rightOfHandles(x *session) auth.Right {
	id, err := atoll.ParseMediumID(r.ID)
	switch {
	case err != nil || r.Name == "" || x.admin:
		return auth.Right{}
	case r.rights(x)&(mimei.RightRead|mimei.RightWrite) != 0:
		return auth.Right{}.ToRead(id, r.Owner)
	}
	return x.user.Right.ToRead(id, r.Owner)
}

// mediumToPassOn finds a medium to clone, or to sign in its author's name. That takes MiMei's own right to read.
func (s *Service) mediumToPassOn(ctx context.Context, sid, mid string) (*session, *record, error) {
	x, r, err := s.medium(ctx, sid, mid, mimei.RightRead)
	if err == nil && r.rights(x)&mimei.RightRead == 0 {
		err = fail(mimei.ErrRight, "medium %s: a grant is no right to clone, export or publish it", r.Mid)
	}
	return x, r, err
}
