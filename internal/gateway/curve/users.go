package curve

import (
	"context"
	"crypto/subtle"
	"errors"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// usersAge is how old the list of users may be that decides who is strict.
const usersAge = time.Second

// users remembers for a moment who must prove a password.
type users struct {
	mu struct {
		sync.Mutex // held for memory work only
		read       time.Time
		list       map[string]*atollv1.User
	}
}

// authenticate says whether the caller may speak for the owner it names (U2).
func (g *Gateway) authenticate(ctx context.Context, in *call) error {
	if !in.checked {
		in.checked, in.refused = true, g.checkCaller(ctx, in)
	}
	return in.refused
}

func (g *Gateway) checkCaller(ctx context.Context, in *call) error {
	if in.Owner == "" {
		return refuse(AuthFail, "the owner is empty")
	}
	if in.strict {
		return g.prove(ctx, in.Owner, in.Password)
	}
	user, err := g.user(ctx, in.Owner)
	switch {
	case err != nil:
		return err
	case user.GetViewer():
		return refuse(AuthFail, in.Owner+" is a viewer")
	case in.Owner == rootUser && !user.GetHasPassword():
		return g.proveRoot(ctx, in.Password)
	case in.Owner == rootUser || user.GetStrict():
		return g.prove(ctx, in.Owner, in.Password)
	}
	return nil
}

// proveRoot checks a password against Options.RootPassword.
func (g *Gateway) proveRoot(ctx context.Context, password string) error {
	right := subtle.ConstantTimeCompare([]byte(password), []byte(g.o.RootPassword)) == 1
	if g.o.Attempt != nil {
		if err := g.o.Attempt(ctx, rootUser, password, right); err != nil && !errors.Is(err, atoll.ErrDenied) {
			return err
		}
	}
	if !right {
		return refuse(AuthFail, "root's password is wrong")
	}
	return nil
}

// user returns the record of a user, nil for one that has none.
func (g *Gateway) user(ctx context.Context, name string) (*atollv1.User, error) {
	u := &g.users
	u.mu.Lock()
	list, fresh := u.mu.list, u.mu.list != nil && time.Since(u.mu.read) < usersAge
	u.mu.Unlock()
	if fresh {
		return list[name], nil
	}
	now := time.Now()
	resp, err := g.b.ListUsers(asGateway(ctx), &atollv1.ListUsersRequest{})
	if err != nil {
		return nil, err
	}
	list = make(map[string]*atollv1.User, len(resp.Users))
	for _, x := range resp.Users {
		list[x.Name] = x
	}
	u.mu.Lock()
	u.mu.list, u.mu.read = list, now
	u.mu.Unlock()
	return list[name], nil
}

// prove checks a password. Servers remember which were right, so that this is
// quick from the second time on.
func (g *Gateway) prove(ctx context.Context, name, password string) error {
	user, err := g.b.Authenticate(asGateway(ctx), &atollv1.AuthenticateRequest{Name: name, Password: password})
	if user.GetViewer() {
		return refuse(AuthFail, name+" is a viewer")
	}
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrDenied) || errors.Is(err, atoll.ErrInvalid) {
		text := "the password of " + name + " is wrong"
		if distrust := distrustOf(ctx); distrust != nil {
			text += " (" + distrust.Error() + ")"
		}
		return refuse(AuthFail, text)
	}
	return err
}
