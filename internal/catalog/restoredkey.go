package catalog

import (
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/crypt"
)

// A restored catalog has the cluster key of its time, or none. The functions here bring that up to date.

// KeepEncrypting turns encryption on again if media with keys have been found, although no running server may have a key.
// It takes the cluster key of the newest such medium.
func (c *Catalog) KeepEncrypting(ctx context.Context) error {
	e, err := c.Encryption(ctx)
	if err != nil || e.Key != "" {
		return err
	}
	var newest Medium
	err = c.EachRecord(ctx, func(m Medium) error {
		if m.Encrypted() && !m.Created.Before(newest.Created) {
			newest = m
		}
		return nil
	})
	if err == nil && newest.Encrypted() {
		err = c.putEncryption(ctx, Encryption{Key: newest.Key.KeyID(), Rev: e.Rev})
	}
	return wrapf(err, "turn encryption on again")
}

// RepeatRotation begins a rotation to the key that all servers list first, until the operator has reviewed the restore.
// It never goes back to a retired key. It returns the new key, or "" if there is nothing to do.
func (c *Catalog) RepeatRotation(ctx context.Context) (crypt.KeyID, error) {
	st := c.State()
	key := st.preferredKey()
	if !st.DeletionPaused() || st.Encryption.Key == "" || key == "" || slices.Contains(slices.Concat(st.Encryption.Needed(), st.Encryption.Retired), key) {
		return "", nil
	}
	if err := c.BeginRotation(ctx, st.Encryption, key); err != nil {
		return "", err
	}
	return key, nil
}

// preferredKey returns the key that all running servers list first, if they also list those that are in use.
func (st *State) preferredKey() (key crypt.KeyID) {
	for _, p := range st.Processes {
		if !NeedsKeys(p.Roles) {
			continue
		}
		lacks := func(id crypt.KeyID) bool { return !slices.Contains(p.Keys, id) }
		if len(p.Keys) == 0 || key != "" && key != p.Keys[0] || slices.ContainsFunc(st.Encryption.Needed(), lacks) {
			return ""
		}
		key = p.Keys[0]
	}
	return key
}
