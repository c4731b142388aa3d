package signon

import (
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/catalog"
)

// role is what the provider's groups allow. A greater one allows more.
type role int

const (
	noRole role = iota
	viewerRole
	userRole
	adminRole
)

// String returns the role as in api.SignedIn.
func (r role) String() string { return [...]string{"nobody", "viewer", "user", "administrator"}[r] }

func roleOf(u catalog.User) role {
	switch {
	case u.Admin:
		return adminRole
	case u.Viewer:
		return viewerRole
	}
	return userRole
}

// person is what the provider says about somebody.
type person struct {
	subject, name string
	role          role
	groups        []string
	userInfoClaim string // It is empty unless the groups come from the UserInfo endpoint.
}

// claims are those of an ID token or of the UserInfo endpoint.
type claims map[string]any

// lookup returns a claim, or nil. If none has the whole name, dots lead into objects.
func (c claims) lookup(name string) any {
	if value, ok := c[name]; ok {
		return value
	}
	first, rest, _ := strings.Cut(name, ".")
	if inner, ok := c[first].(map[string]any); ok {
		return claims(inner).lookup(rest)
	}
	return nil
}

// over returns the claims of c, and those of others that c lacks. An address and its verification come from the same side.
func (c claims) over(others claims) claims {
	all := claims{}
	maps.Copy(all, others)
	maps.Copy(all, c)
	if _, has := c["email"]; has {
		all["email_verified"] = c["email_verified"]
	} else {
		all["email_verified"] = others["email_verified"]
	}
	return all
}

// trusted is lookup, but returns nil for an address that is not verified. At many providers, people type in their own.
func (c claims) trusted(name string) any {
	if name == "email" && c["email_verified"] != true {
		return nil
	}
	return c.lookup(name)
}

// groups returns the texts in a claim, which is one text or a list.
func (c claims) groups(name string) (groups []string) {
	value := c.trusted(name)
	list, isList := value.([]any)
	if !isList {
		list = []any{value}
	}
	for _, item := range list {
		if text, ok := item.(string); ok {
			groups = append(groups, text)
		}
	}
	return groups
}

// person applies the settings to the claims about a subject.
func (c claims) person(p *catalog.Provider, subject string) person {
	who := person{subject: subject, groups: c.groups(p.GroupsClaim)}
	who.name, _ = c.trusted(p.NameClaim).(string)
	for r, admitted := range [...][]string{viewerRole: p.Viewers, userRole: p.Users, adminRole: p.Admins} {
		if slices.ContainsFunc(who.groups, func(group string) bool { return slices.Contains(admitted, group) }) {
			who.role = role(r)
		}
	}
	return who
}
