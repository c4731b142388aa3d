package remote

import (
	"context"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A medium and its clones are a family, whose objects are all in that medium's directories. So any
// prune, also that of a release without families, sees every reference that needs a pack.

const (
	claimsPrefix = "claims/"
	clonesPrefix = "clones/"
	// The bits of a sequence number from memberShift on are the number of a member.
	memberShift = 24
	maxMember   = 1<<15 - 1
	// claimAttempts bounds how often a clone tries another number, because a rival has claimed the same.
	claimAttempts = 16
)

// member is a medium's place in a store. A clone's number is higher than its parent's (rule 3), and
// that of any other medium is 0. The zero member stands for the whole store.
type member struct {
	family mediumDir
	number uint64
}

func (id copyID) member() member { return member{id.medium, id.sequence >> memberShift} }

func (m member) String() string { return fmt.Sprintf("%s-%04x", m.family, m.number) }

// under returns the prefix of the member's references or claims.
func (m member) under(prefix string) string {
	if m.family == "" {
		return prefix
	}
	return fmt.Sprintf("%s%04x", m.family.under(prefix), m.number)
}

// familyUnder returns the prefix of the whole family's objects.
func (m member) familyUnder(prefix string) string {
	if m.family == "" {
		return prefix
	}
	return m.family.under(prefix)
}

// parseClone parses the number of a clone in a family.
func parseClone(family mediumDir, text string) (member, bool) {
	f := hexFields(text)
	if len(f) != 1 {
		return member{}, false
	}
	return member{family, f[0]}, family.valid() && f[0] > 0 && f[0] <= maxMember && fmt.Sprintf("%04x", f[0]) == text
}

// FamilyKey returns a text that is the same for the IDs of all copies that may share data.
func FamilyKey(id string) string {
	family, _, _ := strings.Cut(id, "-")
	return family
}

// MediumKey returns a text that is the same for the IDs of one medium's copies.
func MediumKey(id string) string {
	parsed, err := parseCopyID(id)
	if err != nil || parsed.member().number == 0 {
		return FamilyKey(id)
	}
	return parsed.member().String()
}

// locate returns the place of a medium, or the zero member for "".
func (r *Remote) locate(ctx context.Context, medium string) (member, error) {
	if medium == "" {
		return member{}, nil
	}
	own := r.sealer.mediumDir(medium)
	place := member{family: own}
	err := r.store.List(ctx, own.under(clonesPrefix), "", func(o objstore.Object) bool {
		family, number, _ := strings.Cut(strings.TrimPrefix(o.Name, own.under(clonesPrefix)), "-")
		found, ok := parseClone(mediumDir(family), number)
		if ok {
			place = found
		}
		return !ok
	})
	return place, err
}

// IsClone reports whether a medium has joined another one's family. It never leaves that.
func (r *Remote) IsClone(ctx context.Context, medium string) (bool, error) {
	place, err := r.locate(ctx, medium)
	return place.number > 0, err
}

// Join adds a medium to the family of its parent, which need not have copies, and reports whether it
// is in it. A medium that has copies elsewhere stays there, and a full family takes no more.
func (r *Remote) Join(ctx context.Context, medium, parent string) (bool, error) {
	above, err := r.locate(ctx, parent)
	if err != nil {
		return false, err
	}
	place, err := r.locate(ctx, medium)
	if err != nil || place.number > 0 {
		return place.follows(above), err
	}
	own := place.family
	refs, err := r.listRefs(ctx, own.under(refsPrefix))
	if err != nil || len(refs) > 0 {
		return false, err
	}
	if place, err = r.claim(ctx, own, above); err != nil || place.number > maxMember {
		return false, err
	}
	return true, r.mark(ctx, own.under(clonesPrefix)+place.String())
}

func (m member) follows(parent member) bool {
	return m.family == parent.family && m.number > parent.number
}

// claim returns a number after the parent's that only this clone has claimed. Of two rivals, at
// least one sees the other's claim, because each lists after it has stored its own.
func (r *Remote) claim(ctx context.Context, clone mediumDir, parent member) (member, error) {
	prefix, next := parent.family.under(claimsPrefix), parent
	refs, err := r.listRefs(ctx, parent.family.under(refsPrefix))
	if err != nil {
		return member{}, err
	}
	for _, f := range refs { // The store may have lost a claim.
		next.number = max(next.number, f.id.member().number)
	}
	for range claimAttempts {
		var own []member
		claims := map[member]int{}
		err := r.store.List(ctx, prefix, "", func(o objstore.Object) bool {
			number, claimant, _ := strings.Cut(strings.TrimPrefix(o.Name, prefix), "-")
			m, ok := parseClone(parent.family, number)
			if ok {
				claims[m]++
				next.number = max(next.number, m.number)
			}
			if ok && claimant == string(clone) {
				own = append(own, m)
			}
			return true
		})
		if err != nil {
			return member{}, err
		}
		for _, m := range own {
			if claims[m] == 1 && m.follows(parent) {
				return m, nil
			}
		}
		next.number++
		if next.number > maxMember {
			return next, nil
		}
		if err := r.mark(ctx, next.under(claimsPrefix)+"-"+string(clone)); err != nil {
			return member{}, err
		}
	}
	return member{}, fmt.Errorf("other clones keep joining the family: %w", atoll.ErrConflict)
}
