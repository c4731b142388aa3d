package catalog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Media and directories have their owner's name, and keep it when that user is removed. So a user is created only
// under a name to which nothing belongs that is not meant for that user (K11).

const formerUserPrefix = root + "former-user/"

// formerUser is what stays of the last user who had a name. Release 0.5.0 neither writes nor reads it.
type formerUser struct {
	Created time.Time `json:"created"`
	Salt    string    `json:"salt,omitempty"`
}

// ErrNameOwns is the error for a new user to whose name something belongs already.
var ErrNameOwns = fmt.Errorf("a new user would get it: %w", atoll.ErrInvalid)

// CreateUser records a user. ErrExist, ErrNameOwns, ErrInvalid for a bad name; root, of which
// there is no record at first, may be created once, too.
func (c *UserRecords) CreateUser(ctx context.Context, u User) (User, error) {
	return c.createUser(ctx, u, func(u *User, former *formerUser) error {
		if former != nil {
			u.Salt = c.mark()
		}
		return c.CheckNewOwner(ctx, *u)
	})
}

// AdoptUser is CreateUser for a user who is meant to get all that belongs to the name.
func (c *UserRecords) AdoptUser(ctx context.Context, u User) (User, error) {
	return c.createUser(ctx, u, func(u *User, former *formerUser) error {
		if former != nil {
			u.Salt = former.Salt
		}
		return nil
	})
}

// ImportUser is CreateUser for a user who comes from a store or with a mirror, perhaps after its media and directories.
// One from a store has its Created and Salt, and is recognized if it was removed here.
func (c *UserRecords) ImportUser(ctx context.Context, u User) (User, error) {
	return c.createUser(ctx, u, func(u *User, former *formerUser) error {
		if former != nil && former.Created.Equal(u.Created) {
			return nil
		}
		if former != nil && u.Created.IsZero() {
			u.Salt = c.mark()
		}
		return c.refuseOwner(ctx, u.Name, func(e Entry) bool {
			if e.Dir != nil {
				return true
			}
			_, mirrored := c.State().MirrorOf(e.Medium.ID)
			return mirrored || former == nil && e.Medium.RestoredFrom != ""
		})
	})
}

// createUser records u if admit agrees, which gets the last user of that name, or nil.
func (c *UserRecords) createUser(ctx context.Context, u User, admit func(*User, *formerUser) error) (User, error) {
	if err := CheckUserName(u.Name); err != nil {
		return User{}, err
	}
	if u.Name != Root {
		if err := c.admitUser(ctx, &u, admit); err != nil {
			return User{}, fmt.Errorf("record user %q: %w", u.Name, err)
		}
	}
	if u.Created.IsZero() {
		u.Created = now()
	}
	u.Rev = 0
	u.Admin = u.Admin || u.Name == Root
	return c.putUser(ctx, u)
}

func (c *UserRecords) admitUser(ctx context.Context, u *User, admit func(*User, *formerUser) error) error {
	if err := c.admit(Root); err != nil {
		return err
	}
	limited, done := bound(ctx)
	defer done()
	got, err := c.read(limited, userKey(u.Name), formerUserPrefix+u.Name)
	switch {
	case err != nil:
		return err
	case got[0].Mod != 0:
		return atoll.ErrExist
	case got[1].Mod == 0:
		return admit(u, nil)
	}
	var former formerUser
	if err := decode(got[1], &former); err != nil {
		return err
	}
	return admit(u, &former)
}

// CheckNewOwner returns ErrNameOwns if anything belongs to the name of a new user, except the directory that is made for it.
func (c *UserRecords) CheckNewOwner(ctx context.Context, u User) error {
	return c.refuseOwner(ctx, u.Name, func(e Entry) bool { return e.Dir != nil && strings.HasPrefix(u.Directory+"/", e.Path+"/") })
}

// refuseOwner returns ErrNameOwns for the first medium, also one in the trash, or directory that belongs to a name and
// is not meant for its new user. It reads all their records.
func (c *UserRecords) refuseOwner(ctx context.Context, name string, meant func(Entry) bool) error {
	err := c.media.EachRecord(ctx, func(m Medium) error {
		switch {
		case m.Owner != name || meant(Entry{Path: m.Name, Medium: &m}):
		case m.State == MediumLive:
			return fmt.Errorf("%q belongs to that name, and %w", m.Name, ErrNameOwns)
		case m.State == MediumTrashed:
			return fmt.Errorf("%q in the trash belongs to that name, and %w", m.Name, ErrNameOwns)
		}
		return nil
	})
	if err != nil {
		return err
	}
	directories, err := c.media.Directories(ctx)
	for _, d := range directories {
		if d.Owner == name && !meant(Entry{Path: d.Path, Dir: &d}) {
			return fmt.Errorf("directory %q belongs to that name, and %w", d.Path, ErrNameOwns)
		}
	}
	return err
}

// OwnsAnything reports whether a directory or a medium, also one in the trash, has a name as its owner.
func (c *UserRecords) OwnsAnything(ctx context.Context, name string) (bool, error) {
	err := c.CheckNewOwner(ctx, User{Name: name})
	if errors.Is(err, ErrNameOwns) {
		return true, nil
	}
	return false, err
}

// noteFormerUser records that a user who is about to be removed has had its name.
func (c *UserRecords) noteFormerUser(ctx context.Context, name string) error {
	ctx, done := bound(ctx)
	defer done()
	var u User
	rev, err := c.readOptional(ctx, userKey(name), &u)
	if err != nil || rev == 0 {
		return err
	}
	w, key := c.mark(), formerUserPrefix+name
	_, _, err = c.commit(ctx, w, Txn{Then: []Op{{Key: key, Value: encode(w, formerUser{u.Created, u.Salt})}}, Read: []string{key}})
	return err
}
