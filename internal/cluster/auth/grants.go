package auth

import (
	"context"
	"fmt"
	"sync"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
)

// terms are the conditions that a user's record must keep meeting for a grant to stay valid.
type terms struct {
	name    string
	created int64 // The time distinguishes the user from a later one of the same name.
	admin   bool
	viewer  bool
	hash    string // It is empty if the access does not depend on the password.
}

// metBy reports whether a record gives the same terms again. A promotion to administrator changes none.
func (t terms) metBy(u catalog.User) bool {
	u.Admin = u.Admin && t.admin
	account, login, attachments := termsOf(u)
	return t == account || t == login || t == attachments
}

// lifetimes has the contexts of api.Grant. All connections with the same terms share one, and so one holder.
type lifetimes struct {
	mu sync.Mutex
	by map[terms]context.Context
}

// lifetime returns a context that ends when the terms are no longer met.
func (l *Service) lifetime(t terms) context.Context {
	all := &l.lifetimes
	all.mu.Lock()
	defer all.mu.Unlock()
	if life := all.by[t]; life != nil {
		return life
	}
	life, end := context.WithCancel(context.Background())
	all.by[t] = life
	l.Hold(t.right(), func() {
		all.mu.Lock()
		delete(all.by, t)
		all.mu.Unlock()
		end()
	})
	return life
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
	who.SignOn = u.SignOn != nil
	who.Grant = &api.Grant{Account: l.lifetime(account), Login: l.lifetime(login), Attachments: l.lifetime(attachments), Stamp: stampOf(u)}
	return who
}
