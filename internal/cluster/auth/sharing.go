package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// ErrReadGrant refuses a write by a user who may read. A gateway that can keep its client from
// writing may then ask for Read.
var ErrReadGrant = fmt.Errorf("its owner has granted only read access: %w", atoll.ErrDenied)

// Object is a medium or a directory as grants see it.
type Object struct {
	Path  string
	ID    atoll.MediumID // ID is 0 for a directory.
	Owner string
}

// MediumObject describes a medium. No grant covers one that was removed.
func MediumObject(m catalog.Medium) Object {
	if m.State != catalog.MediumLive {
		return Object{Owner: m.Owner}
	}
	return Object{Path: m.Name, ID: m.ID, Owner: m.Owner}
}

// CoveredBy reports whether a grant applies to the object.
func (o Object) CoveredBy(g catalog.Grant) bool {
	switch {
	case g.Owner != cmp.Or(o.Owner, catalog.Root):
		return false
	case g.Directory == "":
		return o.ID != 0 && o.ID == g.Medium
	}
	rest, below := strings.CutPrefix(o.Path, g.Directory)
	isDirectoryItself := rest == "" && o.ID == 0
	return below && (strings.HasPrefix(rest, "/") || isDirectoryItself)
}

// Can is the rule of access: ownership allows what May says, any grant allows Read, and a write grant allows Write.
func (p Principal) Can(act Action, o Object) bool {
	if p.May(act, o.Owner) {
		return true
	}
	g, found := p.grantFor(o)
	allowed := act == Read || act == Write && g.Write
	return found && allowed
}

// grantFor returns the strongest grant that covers an object.
func (p Principal) grantFor(o Object) (best catalog.Grant, found bool) {
	for _, g := range p.Grants {
		if !p.Viewer && !best.Write && o.CoveredBy(g) {
			best, found = g, true
		}
	}
	return best, found
}

// WithGrants returns a principal with its present grants.
func (l *Service) WithGrants(ctx context.Context, who Principal) (Principal, error) {
	u, err := l.grantee(ctx, who)
	who.Grants = u.Grants
	return who, err
}

// grantee returns the record that has a principal's grants, or the zero User if it can have none.
func (l *Service) grantee(ctx context.Context, who Principal) (catalog.User, error) {
	if who.Admin || who.Viewer || who.Name == "" || who.Dir != "" { // A gateway with a Dir acts only for owners.
		return catalog.User{}, nil
	}
	u, err := l.cat.User(ctx, who.Name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return catalog.User{}, nil
	}
	if now, refusal := Admit(who.Name, &u); refusal != nil || now.Viewer {
		return catalog.User{}, err
	}
	return u, err
}
