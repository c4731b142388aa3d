package auth

import (
	"context"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Principal is an authenticated user. The zero Principal is anonymous and may do nothing.
type Principal struct {
	Name  string
	Admin bool
	// Viewer may use no medium, not even one that has its name as the owner.
	Viewer bool
	// Dir is the directory of a gateway that keeps rights of its own to the media there, as
	// MiMei does. The principal may read, write and create all that lies in it.
	Dir string
	// Grants are known to PrincipalOf and Service.WithGrants. Other principals have none.
	Grants []catalog.Grant
}

// Action is what a principal wants to do with a medium or a directory.
type Action int

// The zero Action is the most restricted one.
const (
	// Administer is for administrators only, whoever the owner is.
	Administer Action = iota
	// Manage deletes, renames, configures, publishes or shares a thing, or changes its versions. No grant allows it.
	Manage
	// Write changes a medium's contents, or opens it so that they can be changed.
	Write
	// Read looks at a thing, or sees it in a list.
	Read
)

// PrincipalOf returns the principal of a user's record. That of a suspended user is anonymous.
func PrincipalOf(u catalog.User) Principal {
	if u.Suspended() {
		return Principal{}
	}
	return Principal{Name: u.Name, Admin: u.Admin || u.Name == catalog.Root, Viewer: u.Viewer, Grants: u.Grants}
}

// FromCaller returns the principal of a caller that the API has authenticated.
func FromCaller(c api.Caller) Principal {
	return Principal{Name: c.Name, Admin: c.Root, Viewer: c.Viewer, Dir: c.Dir}
}

// Caller returns the principal of the API call or HTTP request that ctx belongs to.
func Caller(ctx context.Context) Principal { return FromCaller(api.CallerOf(ctx)) }

// Caller returns the principal as a caller of the API.
func (p Principal) Caller() api.Caller {
	return api.Caller{Name: p.Name, Root: p.Admin, Viewer: p.Viewer, Dir: p.Dir}
}

// Anonymous reports whether the principal is nobody.
func (p Principal) Anonymous() bool { return p.Name == "" && p.Dir == "" && !p.Admin }

// May is the rule of ownership: administrators may do everything, and other users may read, write
// and manage what they own. Can adds the grants.
func (p Principal) May(act Action, owner string) bool {
	owns := !p.Viewer && p.Name != "" && p.Name == owner
	return p.Admin || owns && act != Administer
}

// Keeps reports whether a path lies in the principal's Dir.
func (p Principal) Keeps(path string) bool { return p.Dir != "" && strings.HasPrefix(path, p.Dir+"/") }

// Check returns ErrDenied unless May or Keeps allows the action. what and name describe the thing.
func (p Principal) Check(act Action, what, name, owner string) error {
	switch {
	case p.May(act, owner), act != Administer && p.Keeps(name):
		return nil
	case p.Viewer:
		return RefuseViewer(p.Name)
	case act == Administer:
		return api.WithHint(fmt.Errorf("only administrators may do this with %s %q: %w", what, name, atoll.ErrDenied), "ask an administrator")
	}
	return api.WithHint(fmt.Errorf("%s %q belongs to another user: %w", what, name, atoll.ErrDenied), "ask its owner or an administrator")
}

// RefuseViewer returns the error for a viewer who wants more than to look at the cluster.
func RefuseViewer(name string) error {
	return fmt.Errorf("user %q is a viewer, who may only see status, events and metrics: %w", name, atoll.ErrDenied)
}
