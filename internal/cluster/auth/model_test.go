package auth_test

import "maps"

// level is what a user may do with a medium.
type level int

const (
	none level = iota
	read
	write
)

func (l level) String() string { return [...]string{"none", "read", "write"}[l] }

// account is a user of the model. Its counters grow with each change, so a connection can tell what it has outlived.
type account struct {
	name                           string
	exists, admin                  bool
	signsOn, suspended, viewer     bool // Only a user of single sign-on can become one of the others.
	removals, passwords, demotions int
}

// object is a directory or a medium of the model.
type object struct {
	name, kind string
	owner      *account
	dir        *object // It is nil at the top.
	trashed    bool
	grants     map[*account]level
}

func (o *object) path() string {
	if o.dir == nil {
		return o.name
	}
	return o.dir.name + "/" + o.name
}

// level is the manual's rule of who may do what.
func (o *object) level(u *account) level {
	switch {
	case !u.exists, u.suspended, u.viewer:
		return none
	case u.admin || u == o.owner:
		return write
	case o.trashed:
		return none
	case o.dir != nil && o.dir.owner == o.owner:
		return max(o.grants[u], o.dir.grants[u])
	}
	return o.grants[u]
}

func (o *object) chown(u *account) {
	if o.owner != u {
		o.owner = u
		clear(o.grants)
	}
}

// forget drops the grants that a removed user has given or got.
func (o *object) forget(u *account) {
	maps.DeleteFunc(o.grants, func(grantee *account, _ level) bool { return grantee == u || o.owner == u })
}
