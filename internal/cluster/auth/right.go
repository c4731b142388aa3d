package auth

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Right is what a client was allowed, in a form that can be decided again. Credential.Noting obtains one, and
// Service.Hold keeps it. The zero Right is never lost.
type Right struct {
	user  string // It is empty for a key that belongs to no user.
	terms terms  // They are zero if the user was authenticated elsewhere, or has no record.
	token string // It is the stamp of the root token that has fetched a key, if any.

	medium atoll.MediumID // It is 0 if no change of a medium matters.
	owner  string         // The medium had this owner.
	act    Action

	ownOnly, untilRaised bool
}

// LoginRight is the right of a session that a user has begun with its password.
func LoginRight(u catalog.User) Right {
	_, login, _ := termsOf(u)
	return login.right()
}

func (t terms) right() Right { return Right{user: t.name, terms: t} }

// UntilRaised returns a right to read that also ends when the user may write. It is for a gateway that serves a
// user's later connections with what it has opened before.
func (r Right) UntilRaised() Right {
	r.untilRaised = true
	return r
}

// ToRead adds the reading of a medium to a right. The result for the zero Right lasts while the medium has that owner.
func (r Right) ToRead(id atoll.MediumID, owner string) Right {
	return r.to(Read, catalog.Medium{ID: id, Owner: owner})
}

// to adds an action on a medium to a right.
func (r Right) to(act Action, rec catalog.Medium) Right {
	r.medium, r.owner, r.act = rec.ID, rec.Owner, act
	return r
}

func (r Right) basis() catalog.Basis { return catalog.Basis{User: r.user, Medium: r.medium} }

// Admit returns the principal of a user's record, which is nil if there is none. It decides for every credential,
// new or held, whether its user may have any access at all, and else returns ErrDenied.
func Admit(name string, u *catalog.User) (Principal, error) {
	if u == nil {
		return Principal{}, api.WithHint(fmt.Errorf("user %q does not exist: %w", name, atoll.ErrDenied), fmt.Sprintf("%q creates the user", "atoll user add "+name))
	}
	if u.Paused {
		return Principal{}, ErrPaused
	}
	return PrincipalOf(*u), suspension(*u, atoll.ErrDenied)
}

var (
	errAccountChanged = fmt.Errorf("the user has another password or role, or is another of the same name: %w", atoll.ErrDenied)
	errOwnerChanged   = fmt.Errorf("the medium has another owner: %w", atoll.ErrDenied)
	errRaised         = errors.New("the reader may write by now")
)

// check decides the right again, by the rules that have allowed it.
func (r Right) check(f catalog.Facts) error {
	who, err := r.principal(f.User)
	if err != nil || r.medium == 0 {
		return err
	}
	rec := catalog.Medium{Owner: r.owner, State: catalog.MediumTrashed} // A purged medium counts as one in its owner's trash.
	if f.Medium != nil {
		rec = *f.Medium
	}
	switch {
	case r.user == "" && cmp.Or(rec.Owner, catalog.Root) != cmp.Or(r.owner, catalog.Root):
		return errOwnerChanged
	case r.user == "":
		return nil
	case r.untilRaised && who.Can(Write, MediumObject(rec)):
		return errRaised
	}
	return who.decide(r.act, r.ownOnly, "medium", rec)
}

// principal returns who the right's user is by its present record.
func (r Right) principal(u *catalog.User) (Principal, error) {
	if u == nil && r.terms == (terms{}) {
		return Principal{Name: r.user}, nil
	}
	if r.user == catalog.Root && r.terms == (terms{}) { // Root was trusted, and has shown no credential that could end.
		return Trusted().known, nil
	}
	who, err := Admit(r.user, u)
	if err == nil && r.terms != (terms{}) && !r.terms.metBy(*u) {
		err = errAccountChanged
	}
	return who, err
}

// decide is Can with the reason for a refusal. ownOnly is as in Credential.OwnOnly, and what is the medium's kind in words.
func (p Principal) decide(act Action, ownOnly bool, what string, rec catalog.Medium) error {
	object := MediumObject(rec)
	switch {
	case ownOnly && p.Admin && rec.Owner != p.Name && cmp.Or(rec.Owner, catalog.Root) != catalog.Root:
		return fmt.Errorf("%q belongs to user %q; rename it, or change its owner to %q: %w", rec.Name, rec.Owner, p.Name, atoll.ErrConflict)
	case !ownOnly && p.Can(act, object):
		return nil
	case !ownOnly && act == Write && p.Can(Read, object):
		return api.WithHint(fmt.Errorf("change %s %q: %w", what, rec.Name, ErrReadGrant), "ask its owner for write access")
	}
	return p.Check(act, what, rec.Name, rec.Owner)
}
