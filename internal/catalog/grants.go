package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// From format level 7 on, a user's record under /atoll/1/user/<name> can have these fields:
//
//	viewer        true for a viewer
//	grants        the grants that the user has got, at most one for each target:
//	  medium      a medium's ID, or
//	  directory   a directory's path
//	  owner       the user who gave it; it covers only that user's media
//	  write       absent for a read grant

// These limits keep a user's record small, because every login reads it.
const (
	maxOwnerGrants = 100      // One owner can give one user this many grants.
	maxGrantBytes  = 64 << 10 // This limits all grants of one user.
	grantOverhead  = 56       // A grant takes about this many bytes besides its names.
)

// Grant gives the user in whose record it stands access to a medium, or to the media in a directory at any depth.
type Grant struct {
	// Either Medium or Directory is set.
	Medium    atoll.MediumID `json:"medium,omitempty"`
	Directory string         `json:"directory,omitempty"`
	// Owner has given the grant, and it covers nothing of another owner.
	Owner string `json:"owner"`
	Write bool   `json:"write,omitempty"`
}

// SameTarget reports whether two grants are for the same medium or directory.
func (g Grant) SameTarget(other Grant) bool {
	return g.Medium == other.Medium && g.Directory == other.Directory
}

// SetGrant gives a user a grant in place of any other for its target, and drops the user's grants for deleted media.
// It returns ErrNotExist if the user was removed since u was read, and ErrTooLarge at a limit.
func (c *UserRecords) SetGrant(ctx context.Context, u User, g Grant) error {
	return c.changeGrants(ctx, u, func(grants []Grant) ([]Grant, error) {
		i := slices.IndexFunc(grants, g.SameTarget)
		if i >= 0 { // No limit may keep an owner from lowering a grant.
			grants[i] = g
			return grants, nil
		}
		media, err := c.media.GrantedMedia(ctx, grants)
		if err != nil {
			return nil, err
		}
		grants = append(slices.DeleteFunc(grants, func(old Grant) bool {
			_, exists := media[old.Medium]
			return old.Medium != 0 && !exists
		}), g)
		return grants, c.admitGrants(u.Name, g.Owner, grants)
	})
}

// admitGrants checks a user's grants, to which owner has added one.
func (c *UserRecords) admitGrants(user, owner string, grants []Grant) error {
	count, size := 0, 0
	for _, g := range grants {
		size += grantOverhead + len(g.Directory) + len(g.Owner)
		if g.Owner == owner {
			count++
		}
	}
	const remedy = "withdraw some, and grant a directory instead"
	switch {
	case count > maxOwnerGrants:
		return fmt.Errorf("user %q has %d grants from %q already; %s: %w", user, maxOwnerGrants, owner, remedy, atoll.ErrTooLarge)
	case size > maxGrantBytes:
		return fmt.Errorf("the grants of user %q would exceed %s; %s: %w", user, atoll.FormatSize(maxGrantBytes), remedy, atoll.ErrTooLarge)
	}
	return c.admit(owner)
}

// WithdrawGrants removes the grants that match from some users. One who was removed meanwhile is no error.
func (c *UserRecords) WithdrawGrants(ctx context.Context, users []User, match func(Grant) bool) error {
	for _, u := range users {
		if !slices.ContainsFunc(u.Grants, match) {
			continue
		}
		err := c.changeGrants(ctx, u, func(grants []Grant) ([]Grant, error) { return slices.DeleteFunc(grants, match), nil })
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// changeGrants replaces a user's grants. It retries until its deadline, since each lost race is another change's success.
func (c *UserRecords) changeGrants(ctx context.Context, u User, change func([]Grant) ([]Grant, error)) error {
	ctx, done := bound(ctx)
	defer done()
	for {
		current, err := c.User(ctx, u.Name)
		if err != nil {
			return err
		}
		if !current.Created.Equal(u.Created) {
			return fmt.Errorf("user %q was removed meanwhile: %w", u.Name, atoll.ErrNotExist)
		}
		current.Grants, err = change(current.Grants)
		if err != nil {
			return err
		}
		_, err = c.putUser(ctx, current)
		if !errors.Is(err, atoll.ErrConflict) {
			return err
		}
	}
}

// GrantedMedia returns those media that grants name by ID and that are live or in the trash.
func (c *MediaRecords) GrantedMedia(ctx context.Context, grants []Grant) (map[atoll.MediumID]Medium, error) {
	ctx, done := bound(ctx)
	defer done()
	var keys []string
	for _, g := range grants {
		if g.Medium != 0 {
			keys = append(keys, recordKey(g.Medium))
		}
	}
	slices.Sort(keys)
	media := map[atoll.MediumID]Medium{}
	for part := range slices.Chunk(slices.Compact(keys), maxTxnOps) {
		got, err := c.read(ctx, part...)
		if err != nil {
			return nil, fmt.Errorf("read granted media: %w", err)
		}
		for _, kv := range got {
			m, err := decodeMedium(kv)
			if err != nil && kv.Mod != 0 {
				return nil, fmt.Errorf("read granted media: %w", err)
			}
			if err == nil && (m.State == MediumLive || m.State == MediumTrashed) {
				media[m.ID] = m
			}
		}
	}
	return media, nil
}
