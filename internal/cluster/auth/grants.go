package auth

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// reviewEvery is how often a server compares its grants with the users' records.
const reviewEvery = time.Second

// terms are the conditions that a user's record must keep meeting for a grant to stay valid.
type terms struct {
	name    string
	created int64 // The time distinguishes the user from a later one of the same name.
	admin   bool
	viewer  bool
	hash    string // It is empty if the access does not depend on the password.

	grant catalog.Grant // It is zero if the access does not depend on another user's grant.
	// With untilRaised, the user must keep having exactly this many write grants from that grant's owner.
	untilRaised bool
	writeGrants int
}

func (t terms) metBy(u catalog.User) bool {
	sameUser := u.Name == t.name && u.Created.UnixNano() == t.created
	keepsRole := (u.Admin || !t.admin) && u.Viewer == t.viewer && !u.Suspended()
	keepsPassword := t.hash == "" || t.hash == u.Hash
	return sameUser && keepsRole && keepsPassword && t.grantKeptBy(u)
}

func (t terms) grantKeptBy(u catalog.User) bool {
	if t.untilRaised && t.writeGrants != countWriteGrants(u, t.grant.Owner) {
		return false
	}
	raised := t.grant
	raised.Write = true
	return t.grant == catalog.Grant{} || slices.Contains(u.Grants, t.grant) || slices.Contains(u.Grants, raised)
}

// lifetime ends when its terms are no longer met. All connections with the same terms share one,
// so a user has at most four, and a few for each catalog.Grant, for longer than a review.
type lifetime struct {
	ctx context.Context
	end context.CancelFunc
}

type lifetimes struct {
	mu sync.Mutex
	by map[terms]lifetime
}

func (all *lifetimes) of(t terms) context.Context {
	all.mu.Lock()
	defer all.mu.Unlock()
	life, ok := all.by[t]
	if !ok {
		life.ctx, life.end = context.WithCancel(context.Background())
		all.by[t] = life
	}
	return life.ctx
}

// termsOf returns the terms of the three contexts of api.Grant.
func termsOf(u catalog.User) (account, login, attachments terms) {
	account = terms{name: u.Name, created: u.Created.UnixNano(), admin: u.Admin, viewer: u.Viewer}
	login = account
	login.hash = u.Hash
	if u.Directory != "" {
		return account, login, account
	}
	return account, login, login
}

// stampOf returns api.Grant.Stamp. Servers check one another's keys by it, so it never changes.
func stampOf(u catalog.User) string {
	_, _, t := termsOf(u)
	return fmt.Sprintf("\n%s\n%d\n%s", t.name, t.created, t.hash)
}

// callerOf returns a user as a caller, with a grant that lasts while the record stays as it was read.
func (l *Service) callerOf(u catalog.User) api.Caller {
	account, login, attachments := termsOf(u)
	who := PrincipalOf(u).Caller()
	who.Grant = &api.Grant{Account: l.lifetimes.of(account), Login: l.lifetimes.of(login), Attachments: l.lifetimes.of(attachments), Stamp: stampOf(u)}
	return who
}

// ReviewGrants ends the access of users who were removed or demoted, have a new password or have lost a grant, until
// ctx ends. It ends none while the catalog does not answer.
func (l *Service) ReviewGrants(ctx context.Context) {
	for range retry.Every(ctx, reviewEvery) {
		l.lifetimes.review(ctx, l.users)
	}
}

func (all *lifetimes) review(ctx context.Context, listUsers func(context.Context) ([]catalog.User, error)) {
	all.mu.Lock()
	before := maps.Clone(all.by) // None of these is newer than the list that judges it.
	all.mu.Unlock()
	if len(before) == 0 {
		return
	}
	list, err := listUsers(ctx)
	if err != nil { // The next review retries, and the health monitor reports the catalog.
		return
	}
	users := make(map[string]catalog.User, len(list))
	for _, u := range list {
		users[u.Name] = u
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	for t, life := range before {
		if !t.metBy(users[t.name]) {
			life.end()
			delete(all.by, t)
		}
	}
}
